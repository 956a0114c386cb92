"""One checkpoint: a consistent snapshot, read in slices and written by a thread.

The snapshot is the state at one journal position. The event loop reads it a slice at a
time; before a command changes a value, or an entry of a large group, the engine copies
it for the snapshot. A thread then writes everything, with the position, in one
transaction. If that fails, the data is marked dirty again for the next checkpoint.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, suppress
from threading import Event, Thread
from typing import Protocol

from felixresp.engine.collections.collection import CollectionSnapshot
from felixresp.engine.collections.list_value import ListSnapshot, ListValue
from felixresp.engine.evictable import Evictable
from felixresp.engine.groups.dirty import SnapshotReader
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.keys.string_value import String
from felixresp.engine.scripts import ScriptsSnapshot
from felixresp.engine.streams.cache import NodeCache
from felixresp.engine.streams.nodes import Node
from felixresp.engine.streams.schedule import PageReader
from felixresp.engine.streams.snapshots import NodeSnapshot, StreamSnapshot
from felixresp.engine.streams.stream import Stream
from felixresp.engine.transit import TransitSnapshot
from felixresp.engine.value import Value
from felixresp.storage.base import StoreError
from felixresp.storage.checkpoint.image import Reader, WriteFailed
from felixresp.storage.formats.records import State, ValueSnapshot

_SLICE = 400  # Records per slice: about a millisecond of work.
_DROPPED = 4000  # Dropped values handled in the same time.
_RECORD_BYTES = 512  # Packing so much of a collection counts as one record.
_SLICES = 10  # Slices read at once when the checkpoint is behind.
_PAUSE_S = 0.001


class Image(Protocol):
    """The database that holds the last checkpoint's records."""

    def read(self, stream: int, nodes: Iterable[Evictable], cache: NodeCache) -> None:
        """Load the nodes' payloads and indexes. Raises Unreadable."""
        ...

    def write(
        self,
        state: State,
        values: Iterable[ValueSnapshot],
        dropped: Iterable[tuple[int, bool]],
        pause: Callable[[], None],
    ) -> bool:
        """Write a checkpoint; ``dropped`` has (number, has parts) pairs.

        Returns True if garbage remains for the next one. Raises WriteFailed.
        """
        ...

    def reader(self) -> AbstractContextManager[Reader]:
        """Open a consistent view of all records."""
        ...

    def fill(self, records: Reader) -> None:
        """Copy another database's records into this empty one. Raises WriteFailed."""
        ...

    def renew(self) -> None:
        """Reopen whatever a failed write left unusable. Raises StoreError."""
        ...


def _node_snapshots(stream: StreamSnapshot) -> Sequence[NodeSnapshot]:
    return [*stream.nodes, *stream.schedule.nodes] if stream.schedule else stream.nodes


class Checkpoint:
    """One snapshot, from its start until it is written."""

    def __init__(
        self,
        keyspace: Keyspace,
        image: Image,
        state: State,
        dropped: Sequence[tuple[int, bool]] = (),
    ) -> None:
        """Start the snapshot. ``dropped`` is carried over from a failed checkpoint."""
        self.state = state
        # Cleared only after a complete write, as the thread could die in any way.
        self.failure: WriteFailed | None = WriteFailed("the checkpoint was cut short")
        self.garbage_left = False
        self._keyspace = keyspace
        self._image = image
        self._values: list[ValueSnapshot] = [TransitSnapshot(keyspace.ledger.transit)]
        self._with_parts = [*self._values]  # Those that must learn of a success.
        # Groups and schedules, which may take more than one slice.
        self._unread: list[SnapshotReader | PageReader] = []
        self._complete = False
        self._hurry = Event()
        self._thread: Thread | None = None
        self._dropped_values = keyspace.ledger.begin_snapshot()
        self._values.append(keyspace.scripts.snapshot())
        self._dropped = [*dropped]  # (number, has parts)

    @property
    def values(self) -> Sequence[ValueSnapshot]:
        """What has been read, until it is written."""
        return self._values

    @property
    def started(self) -> bool:
        return self._thread is not None

    @property
    def running(self) -> bool:
        """Whether the writer thread is running."""
        return self._thread is not None and self._thread.is_alive()

    def read_slice(self) -> bool:
        """Read one slice of the snapshot; return True when all of it is read."""
        if self._dropped_values:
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
            if type(value) not in (String, CollectionSnapshot):
                self._with_parts.append(value)
            if isinstance(value, StreamSnapshot):
                self._load_pinned(value.stream, value.dropped_nodes)
                left -= len(value.nodes) + len(value.dropped_nodes)
                left -= sum(len(group.pending) for group in value.groups)
                self._unread += [g.rest for g in value.groups if g.rest is not None]
                self._unread += [value.schedule.rest] if value.schedule else []
            elif isinstance(value, CollectionSnapshot):
                if isinstance(value, ListSnapshot):
                    self._load_pinned(value.value, value.gone)
                left -= len(value.body) // _RECORD_BYTES
        return self._complete

    def _note_dropped(self) -> None:
        """Record a slice of the dropped values, and release the references to them."""
        for _ in range(min(_DROPPED, len(self._dropped_values))):
            value = self._dropped_values.pop()
            self._dropped.append((value.number, value.has_parts()))
            if isinstance(value, Stream):
                self._load_pinned(value, [*value.nodes, *value.dropped_nodes])
            elif isinstance(value, ListValue) and value.has_parts():
                self._load_pinned(value, value.elements().gone)

    def start(self) -> None:
        """Start the thread that writes the snapshot."""
        self._thread = Thread(target=self._write, name="checkpoint", daemon=True)
        self._thread.start()

    def throttle(self, seconds: float) -> None:
        """Speed up because the journal is long: read more slices, write without pauses.

        While the thread writes, the caller is blocked for up to ``seconds``.
        """
        self._hurry.set()
        if self._thread is not None:
            self._thread.join(seconds)
            return
        for _ in range(_SLICES):
            if self.read_slice():
                break

    def finish(self) -> None:
        """Complete the checkpoint synchronously. Check ``failure`` afterwards."""
        self._hurry.set()
        while not self.read_slice():
            pass
        if self._thread is not None:
            self._thread.join()
        if self.failure is not None:
            self._write()

    def free_nodes(self) -> None:
        """After a successful write, make the stored nodes evictable."""
        stored: list[Node] = []
        for value in self._with_parts:
            if isinstance(value, (CollectionSnapshot, TransitSnapshot)):
                value.stored()
            elif isinstance(value, StreamSnapshot) and self._exists(value.stream):
                dropped = set(value.stream.dropped_nodes)  # Dropped since the snapshot.
                stored += [
                    snapshot.node
                    for snapshot in _node_snapshots(value)
                    # Skip nodes that were stored before, open when read, or changed
                    # since.
                    if snapshot.payload is not None
                    and snapshot.node.payload is snapshot.payload
                    and snapshot.node not in dropped
                ]
        self._keyspace.ledger.cache.stored(stored)

    def give_back(self) -> Sequence[tuple[int, bool]]:
        """After a failed write, mark the values dirty again; return the dropped ones.

        The next checkpoint stores their state at that time, so data deleted meanwhile
        takes no disk space.
        """
        ledger = self._keyspace.ledger
        for value in self._values:
            if isinstance(value, ScriptsSnapshot):
                self._keyspace.scripts.take_back(value)
                continue
            if isinstance(value, StreamSnapshot):
                if ledger.holds(value.stream):
                    value.stream.take_back(value)
                continue
            if isinstance(value, TransitSnapshot):
                continue
            if isinstance(value, CollectionSnapshot):
                value.give_back()
            # A renamed value has changed, and so is dirty already.
            original = self._keyspace.databases[value.db].get(value.key)
            if original is not None and original.number == value.number:
                ledger.unsaved.add(original)
        return self._dropped

    def _load_pinned(self, stream: Value, nodes: Iterable[Evictable]) -> None:
        """Load nodes that unsent replies still need, before their records are
        deleted."""
        for node in nodes:
            if node.pins and not node.resident:
                # An unreadable node fails later, when its reply reads it.
                with suppress(StoreError):
                    self._image.read(stream.number, [node], self._keyspace.ledger.cache)

    def _exists(self, stream: Stream) -> bool:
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
            # Free them in slices, between which the event loop can take the GIL.
            for written in (self._values, self._dropped):
                while written:
                    del written[-_SLICE:]

    def _pause(self) -> None:
        """Yield the GIL and the disk to the event loop for a moment."""
        self._hurry.wait(_PAUSE_S)
