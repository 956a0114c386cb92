"""Recovery from PostgreSQL: load the last checkpoint, then replay the frames since.

A standby preloads as soon as the primary's heartbeat is late, and replays the rest
after the takeover. So most of the work overlaps with waiting for the lease to expire.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from threading import Thread
from typing import Final

from felixresp.engine.evictable import Evictable
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.value import Value
from felixresp.storage.base import Corrupt, Recovered, StoreError
from felixresp.storage.formats import records
from felixresp.storage.formats.frames import Position
from felixresp.storage.formats.records import State
from felixresp.storage.postgresql.commits import frame_key
from felixresp.storage.postgresql.record_table import RecordTable
from felixresp.storage.replay import Damaged, Replay
from felixresp.system.gc_tuning import gc_paused

_FRAMES: Final = 20  # Per fetch. A frame can be large.
_NEW: Final = State(Position(1, 0, 0), 1, 0, clean=True)


class Recovery:
    """Loads the last checkpoint. Raises StoreError."""

    def __init__(self, table: RecordTable, keyspace: Keyspace) -> None:
        self.keyspace = keyspace
        self.replayed_bytes = 0
        self._table = table
        found = table.read_state()
        self._state = found or _NEW
        if found is not None:
            table.load(keyspace)
            keyspace.ledger.know_number(found.next_number - 1)
        self._replay = Replay(keyspace, self._read)
        self._seq = self._state.position.seq

    @property
    def last_seq(self) -> int:
        """The newest frame that is loaded."""
        return self._seq - 1

    def can_continue(self, last: int) -> bool:
        """Whether replay can continue up to frame ``last``: not after another
        checkpoint, or if PostgreSQL has lost frames that are loaded."""
        state = self._table.read_state() or _NEW
        return state == self._state and self.last_seq <= last

    def replay(self, last: int | None = None) -> None:
        """Replay the frames up to ``last``, or all. Raises Corrupt."""
        for data in self._frames(last):
            try:
                self._replay.apply(data)
            except Damaged as damage:
                raise self._unusable(str(damage)) from damage
            self.keyspace.ledger.seal()
            self.replayed_bytes += len(data)
            self._seq += 1

    def recovered(self, *, clean: bool) -> Recovered:
        return self._replay.recovered(clean=clean)

    def _frames(self, last: int | None) -> Iterator[bytes]:
        """Each frame's changes, without the checksum."""
        while last is None or self._seq <= last:
            found = self._table.read_frames(self._seq, _FRAMES)
            if last is None and not found:
                return
            for number, data in found or [(0, b"")]:
                if number != self._seq or not records.checksum_ok(
                    frame_key(number), data
                ):
                    why = "is damaged" if number == self._seq else "is missing"
                    raise self._unusable(why)
                yield data[: -records.CHECK_BYTES]

    def _unusable(self, why: str) -> Corrupt:
        place = self._table.place
        return Corrupt(f"{place}: frame {self._seq} {why}: restore a backup")

    def _read(self, stream: Value, nodes: Iterable[Evictable]) -> None:
        self._table.read(stream.number, nodes, self.keyspace.ledger.cache)


class Preload(Thread):
    """A standby's recovery in the background, before the takeover."""

    def __init__(self, table: RecordTable, keyspace: Keyspace) -> None:
        super().__init__(name="loading ahead", daemon=True)
        self._table = table
        self._keyspace = keyspace
        self._done: Recovery | None = None
        self.start()

    def run(self) -> None:
        # After an error, recovery runs again at the takeover and reports it.
        with gc_paused(), suppress(StoreError):
            recovery = Recovery(self._table, self._keyspace)
            recovery.replay()
            self._done = recovery

    @property
    def is_ready(self) -> bool:
        return self._done is not None

    def result(self, last: int) -> Recovery | None:
        """The recovery, if it can continue up to frame ``last``."""
        self.join()
        done, self._done = self._done, None
        return done if done is not None and done.can_continue(last) else None
