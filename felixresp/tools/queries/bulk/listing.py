"""List the jobs of a queue over all of its streams."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from felixresp.client.reply_maps import named, read_map
from felixresp.client.round_trips import RoundTrips
from felixresp.tools.queries.bulk.filter import Filter
from felixresp.tools.queries.bulk.scan_page import scan_page
from felixresp.tools.queries.jobs import SUCCEEDED, Job

_COUNT_MAX = 1000
_ID_MAX = 2**128 - 1
# A cursor of the scheduled jobs has a due time above this many low bits.
_DUE_SHIFT = 136


class _Ranked(NamedTuple):
    rank: tuple[int, int]
    job: Job


def history_rank(record_id: bytes) -> int:
    """Return the cursor at which a scan of succeeded jobs begins with this record."""
    return _ID_MAX - _as_number(record_id)


def _as_number(id_: bytes) -> int:
    ms, _, sequence = id_.partition(b"-")
    return int(ms) << 64 | int(sequence)


class QueueScan:
    """Lists about ``count`` jobs of these states, one state after the other. Run
    ``step()`` until ``is_done``.

    The streams are merged by ID, or by due time. With a filter they follow one another
    instead, as each may be searched for long. Succeeded jobs are always merged.
    """

    def __init__(
        self,
        keys: Sequence[bytes],
        group: bytes,
        states: Sequence[str],
        filter_: Filter,
        count: int,
        cursor: str = "",
    ) -> None:
        """Begin at the cursor, or at the start. Raises ValueError for a bad cursor."""
        self.jobs: list[Job] = []
        self._keys = keys
        self._group = group
        self._filter = filter_
        self._count = count
        self._is_merged = not filter_ or SUCCEEDED in states

        state, position, *stream = (cursor or f"{states[0]}-0").split("-")
        self._states = states[states.index(state) :]
        self._cursors: dict[int, int] = {}  # By the index of each unfinished stream.
        self._slowest = 0  # The index of the stream that is furthest behind.
        self._shift = 0  # The low bits of a cursor that the merge ignores.
        # Jobs that were read, but must wait: the slowest stream may have earlier ones.
        self._held_back: list[_Ranked] = []

        self._begin_state(int(position, 16), int(stream[0]) if stream else 0)

    @property
    def cursor(self) -> str:
        """Return where another scan can continue; empty at the end."""
        if not self._states:
            return ""
        return f"{self._states[0]}-{self._cursors[self._slowest]:x}-{self._slowest}"

    @property
    def is_done(self) -> bool:
        return not self._states or len(self.jobs) >= self._count

    def step(self) -> RoundTrips[None]:
        shares = len(self._cursors) if self._is_merged else 1
        count = min(max((self._count - len(self.jobs)) // shares, 1), _COUNT_MAX)
        key = self._keys[self._slowest]
        cursor = f"{self._cursors[self._slowest]:x}"
        next_cursor, rows = yield from scan_page(
            key, self._group, self._states[0], cursor, self._filter, "COUNT", count
        )
        self._merge_page(next_cursor, rows)

    def _merge_page(self, cursor: bytes, rows: Sequence[Any]) -> None:
        index = self._slowest
        for row in rows:
            job = replace(read_map(Job, row), key=self._keys[index])
            position = job.until if self._shift else _as_number(job.id)
            if job.state == SUCCEEDED:
                position = history_rank(named(row)["record"])
            self._held_back.append(_Ranked(self._rank(index, position), job))

        self._cursors[index] = int(cursor, 16)
        if not self._cursors[index]:
            del self._cursors[index]

        # List the jobs up to the slowest stream's cursor, and hold back the others.
        self._held_back.sort(key=lambda ranked: ranked.rank)
        ready = len(self._held_back)
        if self._cursors:
            last, self._slowest = min(
                (self._cursor_rank(index), index) for index in self._cursors
            )
            ready = sum(rank <= last for rank, _ in self._held_back)
        self.jobs += [job for _, job in self._held_back[:ready]]
        del self._held_back[:ready]

        if not self._cursors:
            self._states = self._states[1:]
            self._begin_state(0, 0)

    def _begin_state(self, cursor: int, first: int) -> None:
        """Find each stream's cursor from that of the stream that is furthest behind."""
        if not 0 <= first < len(self._keys):
            raise ValueError(first)

        is_by_due = tuple(self._states[:1]) == ("scheduled",) and not self._filter
        shift = self._shift = _DUE_SHIFT if is_by_due else 0
        self._slowest = first
        self._cursors = dict.fromkeys(range(first, len(self._keys)), 0)

        if self._is_merged:
            for index in range(len(self._keys)):
                position = cursor >> shift
                # An earlier stream wins a tie, so its job at this position has been
                # listed already.
                if index < first:
                    position += 1
                self._cursors[index] = position << shift
        self._cursors[first] = cursor

    def _cursor_rank(self, index: int) -> tuple[int, int]:
        return self._rank(index, self._cursors[index] >> self._shift)

    def _rank(self, index: int, position: int) -> tuple[int, int]:
        return (position, index) if self._is_merged else (index, position)
