"""Read all jobs of a queue that pass a filter: to count them, or to select them."""

from __future__ import annotations

import zlib
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from felixresp.client.errors import ReplyError
from felixresp.client.reply_maps import read_map
from felixresp.client.round_trips import RoundTrips
from felixresp.tools.queries.bulk.filter import Filter
from felixresp.tools.queries.bulk.scan_page import scan_page
from felixresp.tools.queries.connection import Arg
from felixresp.tools.queries.details import Reason
from felixresp.tools.queries.finding import jobs_at
from felixresp.tools.queries.jobs import Job
from felixresp.tools.queries.queues.orphans import Orphans

GROUPS_MAX = 2000
SELECTION_MAX = 2_000_000
_BATCH = 200  # The most jobs that the server changes in one call.


@dataclass(frozen=True, slots=True)
class Group(Reason):
    """A row of XJOB SCAN with SUMMARY."""

    task: bytes = b""


class Batch(NamedTuple):
    """Selected jobs of one stream, in one state."""

    key: bytes
    state: str
    ids: list[bytes]


class Survey:
    """Reads all matching jobs. Run ``step()`` until ``is_done``."""

    options: Sequence[Arg] = ()

    def __init__(
        self,
        keys: Sequence[bytes],
        group: bytes,
        states: Sequence[str],
        filter_: Filter,
    ) -> None:
        self.group = group
        self.states = states
        self.filter = filter_
        self.count = 0
        self._cursors = {(key, state): b"0" for state in states for key in keys}

    @property
    def is_done(self) -> bool:
        return not self._cursors

    def step(self) -> RoundTrips[None]:
        key, state, rows = yield from self._next_page()
        self.add(key, state, rows)

    def _next_page(self) -> RoundTrips[tuple[bytes, str, list[Any]]]:
        (key, state), cursor = next(iter(self._cursors.items()))
        cursor, rows = yield from scan_page(
            key, self.group, state, cursor, self.filter, *self.options
        )
        del self._cursors[key, state]
        # Put the stream last. As the streams take turns, an unfinished survey is a fair
        # sample.
        if cursor != b"0":
            self._cursors[key, state] = cursor
        return key, state, rows

    def add(self, key: bytes, state: str, rows: Sequence[Any]) -> None:
        raise NotImplementedError


class Summary(Survey):
    """Counts the jobs in groups, by task and failure pattern. Once there are GROUPS_MAX
    groups, no new one is added, so a group is counted fully or not at all."""

    options: Sequence[Arg] = ("SUMMARY",)

    def __init__(
        self,
        keys: Sequence[bytes],
        group: bytes,
        states: Sequence[str],
        filter_: Filter,
    ) -> None:
        super().__init__(keys, group, states, filter_)
        self._groups: dict[tuple[bytes, bytes], Group] = {}

    @property
    def groups(self) -> Sequence[Group]:
        """Return the groups, the largest first."""
        return sorted(
            self._groups.values(),
            key=lambda group: (-group.count, group.task, group.pattern),
        )

    def add(self, key: bytes, state: str, rows: Sequence[Any]) -> None:  # noqa: ARG002
        for new in (read_map(Group, row) for row in rows):
            self.count += new.count
            if old := self._groups.get((new.task, new.pattern)):
                self._groups[new.task, new.pattern] = replace(
                    max(old, new, key=lambda one: one.last),
                    count=old.count + new.count,
                    first=min(old.first, new.first),
                    varies=int(old.varies or new.varies or old.reason != new.reason),
                )
            elif len(self._groups) < GROUPS_MAX:
                self._groups[new.task, new.pattern] = new


class Selection(Survey):
    """Collects the IDs of the matching jobs. A change takes these and no others, each
    of them once, whatever the workers do meanwhile. Compressed, an ID takes a few
    bytes."""

    options = "JUSTID", "COUNT", _BATCH

    def __init__(
        self,
        keys: Sequence[bytes],
        group: bytes,
        states: Sequence[str],
        filter_: Filter,
    ) -> None:
        super().__init__(keys, group, states, filter_)
        self.limit = SELECTION_MAX
        self.orphans = Orphans(group)
        self.counts = Counter[str]()  # By state.
        # For each stream whose dead letters the server selects by the filter, without
        # listing their IDs: the most to take.
        self.unlisted: dict[bytes, int] = {}
        self._batches: list[tuple[bytes, str, bytes]] = []

    @classmethod
    def of(cls, group: bytes, state: str, jobs: Sequence[Job]) -> Selection:
        """Select these jobs, of which only the keys and IDs are needed."""
        selection = cls((), group, [state], Filter())
        for key in dict.fromkeys(job.key for job in jobs):
            selection.add(key, state, [job.id for job in jobs if job.key == key])
        return selection

    @property
    def is_done(self) -> bool:
        return super().is_done or self.count >= self.limit

    def step(self) -> RoundTrips[None]:
        key, state, ids = yield from self._next_page()
        if state == "dead":
            ids = yield from self.orphans.filter_ids(key, ids)
        self.add(key, state, ids)

    def add(self, key: bytes, state: str, rows: Sequence[Any]) -> None:
        if ids := rows[: self.limit - self.count]:
            self._batches.append((key, state, zlib.compress(b" ".join(ids))))
            self.count += len(ids)
            self.counts[state] += len(ids)

    def sample(self) -> list[tuple[bytes, bytes]]:
        """Return the key and ID of the first, the middle and the last job."""
        places = [
            (key, id_)
            for key, _, ids in _first_middle_last(self._batches)
            for id_ in zlib.decompress(ids).split()
        ]
        return _first_middle_last(places)

    def examples(self) -> RoundTrips[list[Job]]:
        """Read some of the jobs, as far as they can be read."""
        jobs = []
        for key, id_ in self.sample():
            with suppress(ReplyError):
                jobs += yield from jobs_at([key], self.group, id_)
        return jobs

    def batches(self) -> Iterator[Batch]:
        """Yield some IDs with their key and state, and leave the selection empty."""
        batches = self.peek_batches()
        self._batches = []
        yield from batches

    def peek_batches(self) -> Iterator[Batch]:
        """Return the same batches, and keep them."""
        return (
            Batch(key, state, zlib.decompress(ids).split())
            for key, state, ids in self._batches
        )


def _first_middle_last[T](items: Sequence[T]) -> list[T]:
    positions = sorted({0, len(items) // 2, len(items) - 1})
    return [items[at] for at in positions] if items else []
