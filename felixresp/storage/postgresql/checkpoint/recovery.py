"""Recovery from PostgreSQL: load the last checkpoint, then replay the frames since."""

from __future__ import annotations

import weakref
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Final

from felixresp.engine.evictable import Evictable
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.value import Value
from felixresp.storage.base import Corrupt, LaterRelease, Recovered
from felixresp.storage.formats import records
from felixresp.storage.formats.codec import UnknownChange
from felixresp.storage.formats.frames import Position
from felixresp.storage.formats.records import State
from felixresp.storage.postgresql.checkpoint.record_reads import Records
from felixresp.storage.postgresql.commits import CHECKPOINT_MARK, frame_key
from felixresp.storage.replay import Damaged, Replay

NO_CHECKPOINT: Final = State(Position(1, 0, 0), 1, 0, clean=True)


class Recovery:
    """Loads the last checkpoint when it is made, and replays frames on request. Raises
    StoreError."""

    def __init__(self, table: Records, keyspace: Keyspace) -> None:
        self.keyspace = keyspace
        self.replayed_bytes = 0  # Counted from the checkpoint's position.
        # Values for the next checkpoint to delete, besides the ledger's.
        self.dropped: Sequence[tuple[int, bool]] = ()
        self._table = table

        found = table.read_state()
        self._state = found or NO_CHECKPOINT
        if found is not None:
            table.load(keyspace)
            keyspace.ledger.know_number(found.next_number - 1)
        if not keyspace.ledger.maintenance.is_standby:
            keyspace.ledger.note_loaded()

        # Replay gets only a weak reference to this object. A cycle would keep Replay's
        # index of all values, and so the values themselves, alive for ever.
        this = weakref.proxy(self)
        self._replay = Replay(keyspace, partial(type(self)._read, this))
        self._seq = self._state.position.seq

    @property
    def last_seq(self) -> int:
        """The newest frame that is loaded."""
        return self._seq - 1

    def replay(self, last: int) -> None:
        """Replay the frames up to ``last``. Raises Corrupt, LaterRelease."""
        while self._seq <= last:
            for number, data, _ in self._table.read_frames(self._seq) or [(0, b"", "")]:
                if self._seq <= last:
                    self._apply(number, data)

    def recovered(self, *, clean: bool) -> Recovered:
        return self._replay.recovered(clean=clean)

    def _apply(self, number: int, frame: bytes) -> None:
        if number != self._seq or not records.checksum_ok(frame_key(number), frame):
            why = "is damaged" if number == self._seq else "is missing"
            raise self._unusable(why)

        data = frame[: -records.CHECK_BYTES].removeprefix(CHECKPOINT_MARK)
        try:
            self._replay.apply(data)
        except UnknownChange as unknown:
            place = f"{self._table.place}: frame {number}"
            raise LaterRelease(place, str(unknown)) from unknown
        except Damaged as damage:
            raise self._unusable(str(damage)) from damage

        self._replay.tidy()
        self.replayed_bytes += len(data)
        self._seq += 1

    def _unusable(self, why: str) -> Corrupt:
        place = self._table.place
        return Corrupt(f"{place}: frame {self._seq} {why}: restore a backup")

    def _read(self, stream: Value, nodes: Iterable[Evictable]) -> None:
        self._table.read(stream.number, nodes, self.keyspace.ledger.cache)
