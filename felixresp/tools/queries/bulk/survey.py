"""Read all jobs of a queue that pass a filter: to count them, or to select them."""

from __future__ import annotations

import zlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

from felixresp.client.reply_maps import read_map
from felixresp.client.round_trips import RoundTrips, ask
from felixresp.tools.queries.connection import Arg
from felixresp.tools.queries.details import Reason
from felixresp.tools.queries.jobs import Filter, Job
from felixresp.tools.queries.text_replies import as_bytes

GROUPS_MAX = 2000
SELECTION_MAX = 2_000_000
_BATCH = 200  # The server changes no more in one call.


@dataclass(frozen=True, slots=True)
class Group(Reason):
    """A row of XJOB SCAN with SUMMARY."""

    task: bytes = b""


class Survey:
    """Reads all matching jobs. Run ``step()`` until ``is_done``."""

    options: Sequence[Arg] = ()

    def __init__(
        self, keys: Sequence[bytes], group: bytes, state: str, filter_: Filter
    ) -> None:
        self.group, self.state, self.filter = group, state, filter_
        self.count = 0
        self._cursors = dict.fromkeys(keys, b"0")

    @property
    def is_done(self) -> bool:
        return not self._cursors

    def step(self) -> RoundTrips[None]:
        key, cursor = next(iter(self._cursors.items()))
        options = *self.filter.options(), *self.options
        request = "XJOB", "SCAN", key, self.group, self.state, cursor, *options
        (reply,) = as_bytes((yield from ask(request)))
        del self._cursors[key]
        if reply[0] != b"0":  # The streams take turns, so a part is a fair sample.
            self._cursors[key] = reply[0]
        self.add(key, reply[1])

    def add(self, key: bytes, rows: Sequence[Any]) -> None:
        raise NotImplementedError


class Summary(Survey):
    """The jobs by task and pattern. A group is counted fully or not at all."""

    options = ("SUMMARY",)

    def __init__(
        self, keys: Sequence[bytes], group: bytes, state: str, filter_: Filter
    ) -> None:
        super().__init__(keys, group, state, filter_)
        self._groups: dict[tuple[bytes, bytes], Group] = {}

    @property
    def groups(self) -> Sequence[Group]:
        """The largest first."""
        return sorted(
            self._groups.values(), key=lambda g: (-g.count, g.task, g.pattern)
        )

    def add(self, key: bytes, rows: Sequence[Any]) -> None:  # noqa: ARG002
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
    """The IDs of the jobs. A change takes these and no others, each of them once,
    whatever the workers do meanwhile. Compressed, an ID takes a few bytes."""

    options = "JUSTID", "COUNT", _BATCH

    def __init__(
        self, keys: Sequence[bytes], group: bytes, state: str, filter_: Filter
    ) -> None:
        super().__init__(keys, group, state, filter_)
        self.limit = SELECTION_MAX
        self._batches: list[tuple[bytes, bytes]] = []

    @classmethod
    def of(cls, group: bytes, state: str, jobs: Sequence[Job]) -> Selection:
        """Select these jobs, of which only the keys and IDs are needed."""
        selection = cls((), group, state, Filter())
        for key in dict.fromkeys(job.key for job in jobs):
            selection.add(key, [job.id for job in jobs if job.key == key])
        return selection

    @property
    def is_done(self) -> bool:
        return super().is_done or self.count >= self.limit

    def add(self, key: bytes, rows: Sequence[Any]) -> None:
        if ids := rows[: self.limit - self.count]:
            self._batches.append((key, zlib.compress(b" ".join(ids))))
            self.count += len(ids)

    def batches(self) -> Iterator[tuple[bytes, list[bytes]]]:
        """Keys, each with some IDs. The selection is empty afterwards."""
        batches, self._batches = self._batches, []
        return ((key, zlib.decompress(ids).split()) for key, ids in batches)
