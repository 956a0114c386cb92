"""A checkpoint: a consistent cut, read in slices, then written by a thread.

The cut is the state at one position of the journal. The loop reads it a slice at a
time; what a command is about to change, a value or an entry of a large group, the
engine reads first. Then the thread writes all of it in one transaction with the
position. What could not be written is given back, and belongs to the next cut.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, suppress
from threading import Event, Thread
from typing import Protocol

from felixresp.engine.groups.dirty import SnapshotReader
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.cache import NodeCache
from felixresp.engine.streams.nodes import Node
from felixresp.engine.streams.snapshots import StreamSnapshot
from felixresp.engine.streams.stream import Stream
from felixresp.storage.base import StoreError
from felixresp.storage.checkpoint.image import Reader, WriteFailed
from felixresp.storage.formats.records import State, ValueSnapshot

_SLICE = 400  # This many records are read at once, in about a millisecond.
_DROPPED = 4000  # As long takes it to note the end of so many values.
_SLICES = 10  # So many are read where the checkpoint is late.
_PAUSE_S = 0.001


class Image(Protocol):
    """The last checkpoint, in the database that keeps its records."""

    def read(self, stream: int, nodes: Iterable[Node], cache: NodeCache) -> None:
        """Bring the nodes' payloads and indexes into memory. Raises Unreadable."""
        ...

    def write(
        self,
        state: State,
        values: Iterable[ValueSnapshot],
        dropped: Iterable[tuple[int, bool]],
        pause: Callable[[], None],
    ) -> bool:
        """The next checkpoint; ``dropped`` are numbers, and whether of a stream.

        True when garbage is left for the one after it. Raises WriteFailed.
        """
        ...

    def reader(self) -> AbstractContextManager[Reader]:
        """All records, as they are now."""
        ...

    def fill(self, records: Reader) -> None:
        """Take those of another database, while this one has none. Raises
        WriteFailed."""
        ...

    def renew(self) -> None:
        """After a failed write: what has to be opened anew. Raises StoreError."""
        ...


class Checkpoint:
    """One cut, from its start until it is written."""

    def __init__(
        self,
        keyspace: Keyspace,
        image: Image,
        state: State,
        dropped: Sequence[tuple[int, bool]] = (),
    ) -> None:
        """``dropped`` is what an earlier one that failed gave back."""
        self.state = state
        # It is None once all is written, and no sooner: the thread may end in any way.
        self.failure: WriteFailed | None = WriteFailed("the checkpoint was cut short")
        self.garbage_left = False
        self._keyspace = keyspace
        self._image = image
        self._values: list[ValueSnapshot] = []
        self._unread: list[
            SnapshotReader
        ] = []  # These groups have more than one slice.
        self._complete = False
        self._hurry = Event()
        self._thread: Thread | None = None
        self._gone = keyspace.ledger.cut()
        self._dropped = [*dropped]  # Each is its number, and whether a stream's.

    @property
    def started(self) -> bool:
        return self._thread is not None

    @property
    def running(self) -> bool:
        """The thread is at work."""
        return self._thread is not None and self._thread.is_alive()

    def read_slice(self) -> bool:
        """Read a bit of the cut; True when all of it is read."""
        if self._gone:
            self._note_dropped()
            return False
        left = _SLICE
        while left > 0 and not self._complete:
            if self._unread:
                read = self._unread[-1].read_some(left)
                if read < left:
                    self._unread.pop()
                left -= read
                continue
            value = self._keyspace.ledger.next_snapshot()
            if value is None:
                self._complete = True
                break
            left -= 1
            self._values.append(value)
            if isinstance(value, StreamSnapshot):
                self._rescue(value.stream, value.dropped_nodes)
                left -= len(value.nodes) + len(value.dropped_nodes)
                left -= sum(len(group.pending) for group in value.groups)
                self._unread += [g.rest for g in value.groups if g.rest is not None]
        return self._complete

    def _note_dropped(self) -> None:
        """Those of them that nothing else refers to leave memory."""
        for _ in range(min(_DROPPED, len(self._gone))):
            value = self._gone.pop()
            self._dropped.append((value.number, isinstance(value, Stream)))
            if isinstance(value, Stream):
                self._rescue(value, [*value.nodes, *value.dropped_nodes])

    def start(self) -> None:
        """Write what was read, on a thread."""
        self._thread = Thread(target=self._write, name="checkpoint", daemon=True)
        self._thread.start()

    def press_on(self, seconds: float) -> None:
        """The journal has grown long: do more of it at once, and write without pauses,
        for which the caller waits a little."""
        self._hurry.set()
        if self._thread is not None:
            self._thread.join(seconds)
            return
        for _ in range(_SLICES):
            if self.read_slice():
                break

    def finish(self) -> None:
        """Do what is left of it now. Look at ``failure`` then."""
        self._hurry.set()
        while not self.read_slice():
            pass
        if self._thread is not None:
            self._thread.join()
        if self.failure is not None:
            self._write()

    def free_nodes(self) -> None:
        """It is written: its nodes may leave memory."""
        stored: list[Node] = []
        for value in self._values:
            if isinstance(value, StreamSnapshot) and self._stands(value.stream):
                gone = set(value.stream.dropped_nodes)  # These went since the cut.
                stored += [
                    snapshot.node
                    for snapshot in value.nodes
                    # It may have been stored before, open when read, or emptied since.
                    if snapshot.payload is not None
                    and snapshot.node.payload is snapshot.payload
                    and snapshot.node not in gone
                ]
        self._keyspace.ledger.cache.stored(stored)

    def give_back(self) -> Sequence[tuple[int, bool]]:
        """It was not written. The next one stores these values as they are then: what
        was deleted in the meantime needs no room. Returns the dropped ones."""
        ledger = self._keyspace.ledger
        for value in self._values:
            if isinstance(value, StreamSnapshot):
                if ledger.holds(value.stream):
                    value.stream.take_back(value)
                continue
            # Where it has another key now, it changed, and belongs to the next anyway.
            original = self._keyspace.databases[value.db].get(value.key)
            if original is not None and original.number == value.number:
                ledger.unsaved[original] = None
        return self._dropped

    def _rescue(self, stream: Stream, nodes: Iterable[Node]) -> None:
        """A reply on its way still needs these: their records are about to go."""
        for node in nodes:
            if node.pins and not node.resident:
                # A node that cannot be read now fails later, when its reply reads it.
                with suppress(StoreError):
                    self._image.read(stream.number, [node], self._keyspace.ledger.cache)

    def _stands(self, stream: Stream) -> bool:
        return self._keyspace.get(stream.db, stream.key) is stream

    def _write(self) -> None:
        try:
            self.garbage_left = self._image.write(
                self.state, self._values, self._dropped, self._pause
            )
        except WriteFailed as exc:
            self.failure = exc
        else:
            self.failure = None

    def _pause(self) -> None:
        """Leave the interpreter and the disk to the loop for a moment."""
        self._hurry.wait(_PAUSE_S)
