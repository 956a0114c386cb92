"""A store without a disk, for tests: it keeps the batches, encoded.

``open`` replays them, so handing the same store a new keyspace is a crash and a
restart. Deferred, a batch finishes when the test says so, or some ticks later;
then it may also turn out fenced or in doubt.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from felixresp.config import Settings
from felixresp.engine.groups.group import Group
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.nodes import Node
from felixresp.engine.streams.stream import Stream
from felixresp.storage.base import Batch, Failure, Recovered, SharedSettings, Statistics
from felixresp.storage.formats.codec import Decoder, encode_changes


@dataclass(frozen=True, slots=True)
class Deferred:
    """A batch finishes ``ticks`` ticks later; never by itself with ``ticks`` 0."""

    ticks: int = 0


class _Waiting(NamedTuple):
    seq: int
    changes: bytes
    due_tick: int


class MemoryStore:
    """Implements storage.base.Store."""

    def __init__(self, settings: Settings, deferred: Deferred | None = None) -> None:
        self.on_durable: Callable[[int], None] = lambda _: None
        self.on_failure: Callable[[Failure], None] = lambda _: None
        self.statistics = Statistics()
        self.place = "memory"
        self._settings = settings
        self._deferred = deferred
        self._kept: list[bytes] = []
        self._rows: dict[bytes, SharedSettings] = {}
        self._waiting: deque[_Waiting] = deque()
        self._seq = self._ticks = 0
        self._refuses = False
        self._kept_in_doubt: bool | None = None

    def load_settings(self) -> Mapping[bytes, SharedSettings]:
        return self._rows

    @property
    def stored_settings(self) -> Mapping[bytes, SharedSettings]:
        return self._rows

    def save_settings(self, changed: Mapping[bytes, SharedSettings | None]) -> None:
        both = {**self._rows, **changed}
        self._rows = {name: row for name, row in both.items() if row is not None}

    def open(self, keyspace: Keyspace) -> Recovered:
        """What was not finished is lost."""
        self._waiting.clear()
        self._refuses, self._kept_in_doubt = False, None
        replayed = self.replay(keyspace)
        streams = [
            value
            for database in keyspace.databases
            for value in database.values()
            if isinstance(value, Stream)
        ]
        for stream in streams:
            stream.open_tail()
        return Recovered(
            streams=len(streams),
            groups=sum(len(stream.groups) for stream in streams),
            entries=sum(stream.length for stream in streams),
            changes_replayed=replayed,
            clean=False,
        )

    def begin(self, batch: Batch) -> bool:  # noqa: ARG002
        """There is no disk to wait for."""
        return False

    def submit(self, batch: Batch | None) -> int:
        assert batch is not None
        if self._refuses:
            self.fence()
            return self._seq
        self._seq += 1
        data = encode_changes(batch.changes, batch.encoded)
        due_tick = self._ticks + (self._deferred or Deferred()).ticks
        self._waiting.append(_Waiting(self._seq, data, due_tick))
        if self._deferred is None:
            self.finish()
        return self._seq

    def after_commit(self) -> None:
        pass

    def read(self, stream: Stream, nodes: Iterable[Node]) -> None:
        """Nodes never leave memory here."""

    def evict_groups(self, streams: Iterable[Stream], now_ms: int) -> None:
        """Nothing ever leaves memory here."""

    def read_groups(self, groups: Iterable[Group]) -> None:
        assert not list(groups)

    def writable(self) -> bool:
        return True

    def exhausted(self) -> bool:
        return False

    def takes_deletions(self) -> bool:
        return False

    def has_reserve(self) -> bool:
        return False

    def room_for_jobs(self) -> int:
        return 0

    def write_error(self) -> str:
        return ""

    def tick(self, now_ms: int, *, all_submitted: bool = False) -> int | None:  # noqa: ARG002
        self._ticks += 1
        if self._deferred is not None and self._deferred.ticks:
            self.finish(sum(w.due_tick <= self._ticks for w in self._waiting))
        return 1 if self._waiting else None

    @property
    def journal_bytes(self) -> int:
        return 0

    @property
    def saving(self) -> bool:
        return False

    def discard(self) -> None:
        pass

    def release_memory(self) -> None:
        pass

    disk_bytes = 0

    def checkpoint(self, *, wait: bool) -> bool:
        """There is nothing but the batches."""
        if wait:
            self.finish(len(self._waiting))
        self.statistics.checkpoints += 1
        return True

    def close(self) -> None:
        self.finish(len(self._waiting))

    # --- what a test may do

    def replay(self, keyspace: Keyspace) -> int:
        """Apply what is durable by now; how many changes that were."""
        decoder = Decoder(keyspace)
        replayed = 0
        for changes in self._kept:
            for change in decoder.changes(changes):
                keyspace.apply(change)
                replayed += 1
        return replayed

    def finish(self, count: int = 1) -> None:
        """The oldest ``count`` batches are durable, or fail as was asked."""
        done = [self._waiting.popleft() for _ in range(min(count, len(self._waiting)))]
        if not done:
            return
        if self._kept_in_doubt is None:
            self._kept += [batch.changes for batch in done]
            self.on_durable(done[-1].seq)
            return
        if self._kept_in_doubt:
            self._kept.append(done[0].changes)
        self._waiting.clear()
        self.on_failure(Failure.IN_DOUBT)

    def fence(self) -> None:
        """Another writer has taken over: what waits is not kept."""
        self._waiting.clear()
        self.on_failure(Failure.NOT_WRITTEN)

    def refuse_next(self) -> None:
        """The next batch fails within ``submit``, as on a full disk."""
        self._refuses = True

    def make_unknown(self, *, kept: bool) -> None:
        """The next batch to finish may have been written, or not."""
        self._kept_in_doubt = kept
