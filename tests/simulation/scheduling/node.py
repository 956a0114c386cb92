"""Commands on a journal store, without a server: the test says when timers fire.

As in the server, a lazy change is written only with the next one that a reply waits
for, so a crash loses it.
"""

from __future__ import annotations

from itertools import count
from math import lcm
from pathlib import Path
from typing import Any

from felixresp.engine.changes import Change
from felixresp.engine.errors import NotResident
from felixresp.engine.groups.stored import recovery
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.scheduling.due_entries import append_due
from felixresp.engine.streams.nodes import Slice
from felixresp.protocol.encoder import encode_parts
from felixresp.protocol.reply import Encoded
from felixresp.storage.base import Batch, Recovered
from felixresp.storage.formats.stored_times import shift_change
from felixresp.system.time_zones import find_zone
from tests.commands.decode import plain
from tests.commands.driver import Driver, FakeServer
from tests.simulation.test_journal import StillDisk
from tests.storage.harness import JournalHarness, small

# Its multiples serve as random numbers: each makes another receipt, and a random delay
# of 0 after a timeout of one second. The model of groups checks those delays.
NO_DELAY = lcm(*[(1000 << expiries) // 3 for expiries in range(1, 6)])


class LoadingServer(FakeServer):
    harness: JournalHarness

    def load(self, missing: NotResident) -> None:
        self.harness.store.read_groups(missing.groups)
        self.harness.store.read(missing.value, missing.nodes)


class ClockedHarness(JournalHarness):
    wall_ahead_ms = 0

    def open(self, keyspace: Keyspace | None = None) -> Recovered:
        keyspace = keyspace or Keyspace(
            self.settings, count(NO_DELAY, NO_DELAY).__next__
        )
        keyspace.ledger.wall_ahead_ms = self.wall_ahead_ms
        return super().open(keyspace)


class Node(Driver):
    def __init__(self, directory: Path, slice_: int, **settings: Any) -> None:
        super().__init__()
        self.slice = slice_  # Entries that one turn appends or reads ahead.
        self.settings = small(checkpoint_seconds=1, **settings)
        users, statistics = self.server.users, self.server.statistics
        self.server = LoadingServer(self.settings, users, statistics)
        self.harness = ClockedHarness(directory, self.settings, StillDisk())
        self.harness.wall_ahead_ms = self.wall_ms - self.now_ms
        self.server.harness = self.harness
        self.lazy: list[Change] = []
        self.committed = False  # Since the test last looked.
        self.waiting: set[str] = (
            set()
        )  # Groups whose last poll got nothing, until woken.
        self.harness.open()
        self._resume()

    def call(self, *words: object) -> Any:
        request = [w if isinstance(w, bytes) else str(w).encode() for w in words]
        self.keyspace.now_ms = self.keyspace.ledger.caught_up_ms = self.now_ms
        self.keyspace.expire_due(self.wall_ms)
        parts: list[Any] = []
        encode_parts(self._dispatch(self.context(), request), 2, parts)
        self._take_changes()
        return plain(Encoded(b"".join(map(self._resolve, parts))))

    def _resolve(self, part: bytes | Slice) -> bytes:
        if not isinstance(part, Slice):
            return part
        if not part.node.resident:
            self.harness.store.read(part.value, [part.node])
        data = part.bytes()
        part.release()
        return data

    def fire_timers(self) -> bool:
        """One turn's background work. Returns whether more is due."""
        keyspace, now_ms = self.keyspace, self.now_ms
        keyspace.now_ms = keyspace.ledger.caught_up_ms = now_ms
        keyspace.expire_due(self.wall_ms)
        more = append_due(
            keyspace, self.wall_ms, self.server.load, find_zone, self.slice
        )
        self._take_changes()
        if self.deadline_is_due():
            self.harness.run(lambda: keyspace.run_due_timers(now_ms))
            self._take_changes()
        return more or self.deadline_is_due()

    def deadline_is_due(self, within_ms: int = 0) -> bool:
        due_ms = self.keyspace.ledger.next_deadline()
        return due_ms is not None and due_ms <= self.now_ms + within_ms

    def jump_clock(self, by_ms: int) -> None:
        """Set the system clock, and follow it as Dataset.follow_clock does."""
        self.commit()
        self.wall_ms += by_ms
        self.harness.wall_ahead_ms += by_ms
        for stream in self.keyspace.streams():
            recovery.store_windows_again(stream, by_ms, self.now_ms)
        self.keyspace.ledger.wall_ahead_ms += by_ms
        for stream in self.keyspace.streams():
            recovery.store_times_again(stream, self.now_ms)
        self._take_changes()
        self.commit()

    def commit(self) -> None:
        if self.lazy:
            self.harness.store.submit(Batch(self.lazy))
        self.lazy, self.committed = [], True

    def continue_checkpoint(self) -> None:
        self.commit()
        self.harness.tick(600)

    def crash(self) -> None:
        checkpoint = self.harness.store._checkpointer._checkpoint
        if checkpoint is not None and checkpoint.running:
            checkpoint.finish()
        self.harness.crash()
        self._resume()

    def restart(self) -> None:
        self.commit()
        self.harness.stop()
        self._resume()

    def _resume(self) -> None:
        self.keyspace, self.lazy = self.harness.keyspace, []
        self.waiting.clear()
        self.keyspace.take()
        self.keyspace.ledger.lookahead_slice = self.slice
        self.keyspace.now_ms = self.now_ms
        self.keyspace.resume(self.now_ms, crashed=not self.harness.found.clean)
        self._take_changes()

    def _take_changes(self) -> None:
        changes = self.keyspace.take()
        self.keyspace.ledger.unsent_deliveries.clear()
        self.keyspace.ledger.seal()
        if any(change.WAKES for change in changes):
            self.waiting.clear()
        ahead_ms = self.harness.wall_ahead_ms
        self.lazy += [shift_change(one, ahead_ms) for one in changes if one.DURABLE]
        if any(change.DURABLE and change.MUST_WAIT for change in changes):
            self.commit()
