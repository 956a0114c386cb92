"""The data as a keyspace: the last checkpoint, and the frames since.

A server that stands by begins with it when the owner falls silent, and goes on from
there when it owns the data. So most of it is done while the owner may still come back.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from threading import Thread
from typing import Final

from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.nodes import Node
from felixresp.engine.streams.stream import Stream
from felixresp.storage.base import Corrupt, Recovered, StoreError
from felixresp.storage.formats import records
from felixresp.storage.formats.frames import Position
from felixresp.storage.formats.records import State
from felixresp.storage.postgresql.commits import frame_key
from felixresp.storage.postgresql.record_table import RecordTable
from felixresp.storage.replay import Damaged, Replay
from felixresp.system.gc_tuning import gc_paused

_FRAMES: Final = 20  # This many are fetched at once: one can be large.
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
        """The changes of all frames up to this one are here."""
        return self._seq - 1

    def leads_to(self, last: int) -> bool:
        """Whether the frames up to this number come after what is here: there may be
        another checkpoint, or PostgreSQL may have lost some."""
        state = self._table.read_state() or _NEW
        return state == self._state and self.last_seq <= last

    def go_on(self, last: int | None = None) -> None:
        """Apply the frames up to this number, or all that there are. Raises Corrupt."""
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
        """The changes of each."""
        while last is None or self._seq <= last:
            found = self._table.read_frames(self._seq, _FRAMES)
            if last is None and not found:
                return
            for number, data in found or [(0, b"")]:
                if number != self._seq or not records.is_sound(frame_key(number), data):
                    why = "is damaged" if number == self._seq else "is missing"
                    raise self._unusable(why)
                yield data[: -records.CHECK_BYTES]

    def _unusable(self, why: str) -> Corrupt:
        place = self._table.place
        return Corrupt(f"{place}: frame {self._seq} {why}: restore a backup")

    def _read(self, stream: Stream, nodes: Iterable[Node]) -> None:
        self._table.read(stream.number, nodes, self.keyspace.ledger.cache)


class Ahead(Thread):
    """A recovery that begins before the data is owned."""

    def __init__(self, table: RecordTable, keyspace: Keyspace) -> None:
        super().__init__(name="loading ahead", daemon=True)
        self._table = table
        self._keyspace = keyspace
        self._done: Recovery | None = None
        self.start()

    def run(self) -> None:
        # What goes wrong now may go well, or is told, when the data is owned.
        with gc_paused(), suppress(StoreError):
            recovery = Recovery(self._table, self._keyspace)
            recovery.go_on()
            self._done = recovery

    @property
    def is_ready(self) -> bool:
        return self._done is not None

    def result(self, last: int) -> Recovery | None:
        """To go on with up to this frame. None where that is not possible."""
        self.join()
        done, self._done = self._done, None
        return done if done is not None and done.leads_to(last) else None
