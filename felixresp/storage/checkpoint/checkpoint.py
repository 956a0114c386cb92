"""One checkpoint: a consistent snapshot, read in slices and written by a thread.

The snapshot is the state at one journal position. The event loop reads it a slice at a
time; before a command changes a value, or an entry of a large group, the engine copies
it for the snapshot. A thread writes everything, with the position, atomically. If that
fails, the data is marked dirty again for the next checkpoint.

Only a limited number of slices may wait for the writer, and written slices are freed,
so that a checkpoint needs no second copy of the data in memory.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, suppress
from threading import Event, Thread
from typing import Any, Protocol

from felixresp.engine.collections.collection import CollectionSnapshot
from felixresp.engine.collections.list_value import ListSnapshot, ListValue
from felixresp.engine.evictable import Evictable
from felixresp.engine.groups.stored.dirty import SnapshotReader
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.scheduling.schedule import PageReader
from felixresp.engine.scripts import ScriptsSnapshot
from felixresp.engine.streams.cache import NodeCache
from felixresp.engine.streams.nodes import Node
from felixresp.engine.streams.snapshots import NodeSnapshot, StreamSnapshot
from felixresp.engine.streams.stream import Stream
from felixresp.engine.strings.string_value import String
from felixresp.engine.unconfirmed_pops import PopsSnapshot
from felixresp.engine.value import Value
from felixresp.storage.base import StoreError
from felixresp.storage.checkpoint.image import Pause, Reader, WriteFailed
from felixresp.storage.formats.records import State, ValueSnapshot
from felixresp.system.base_loop import drop_tracebacks
from felixresp.system.out_of_memory import describe_error

_SLICE = 400  # Records per slice: about a millisecond of work.
_DROPPED_PER_SLICE = 4000  # Also about a millisecond of work.
_RECORD_BYTES = 512  # This many bytes of a value count as one record of a slice.
_CATCH_UP_SLICES = 10  # Slices read at once when the checkpoint is behind.
_QUEUED_SLICES_MAX = 64  # Slices that may wait for the writer.
_PAUSE_S = 0.001
_WAIT_S = 0.005  # The writer's wait for a slice.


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
        pause: Pause,
    ) -> bool:
        """Write a checkpoint; ``dropped`` has (number, has parts) pairs.

        ``values`` can be iterated only once. Returns True if garbage remains for the
        next one. Raises WriteFailed.
        """
        ...

    def reader(self) -> AbstractContextManager[Reader]:
        """Open a consistent view of all records."""
        ...

    def fill(self, records: Reader) -> None:
        """Copy another database's records into this empty one. Raises WriteFailed."""
        ...

    def clear(self) -> None:
        """Delete all records but the state. Raises WriteFailed."""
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
        # A checkpoint counts as failed until its write has completed, because the
        # writer thread could die in any way.
        self.failure: WriteFailed | None = WriteFailed("the checkpoint was cut short")
        self.garbage_left = False
        # Set if the journal grows fast, space is low or the last checkpoint failed. The
        # writer then avoids the small commits that keep the journal's fsyncs short.
        self.is_urgent = False

        self._keyspace = keyspace
        self._image = image

        self._slices: deque[list[ValueSnapshot]] = deque()  # Read, and not written.
        # The slice that is being read. While ``_unread`` has readers, its last value is
        # incomplete.
        self._slice: list[ValueSnapshot] = [
            PopsSnapshot(keyspace.ledger.unconfirmed_pops)
        ]
        # Readers of groups and schedules, which may take more than one slice.
        self._unread: list[SnapshotReader | PageReader] = []

        self._complete = self._cancelled = False
        self._read_error: Exception | None = None
        self._hurry = Event()
        self._thread: Thread | None = None

        self._dropped_values = keyspace.ledger.begin_snapshot()
        self._slice.append(keyspace.scripts.snapshot())
        # The snapshots that must be told whether the write succeeded.
        self._awaiting_outcome = [*self._slice]
        # The keys of the values other than streams, by database. A key is enough to
        # mark its value dirty again after a failure.
        self._keys: defaultdict[int, list[bytes]] = defaultdict(list)
        self._dropped = [*dropped]  # (number, has parts)

    @property
    def started(self) -> bool:
        return self._thread is not None

    @property
    def running(self) -> bool:
        """Whether the writer thread is running."""
        return self._thread is not None and self._thread.is_alive()

    def read_slice(self) -> bool:
        """Read one slice of the snapshot; return True if there is no more to read, or
        the writer must catch up first."""
        if self._read_error is not None:
            raise self._read_error

        # The writer has failed, so nothing will take the slices. restore_unstored()
        # marks their values dirty again.
        if self.started and not self.running:
            self._slices.clear()

        if not self._complete and len(self._slices) < _QUEUED_SLICES_MAX:
            try:
                self._read_slice()
            except Exception as error:
                # The value that was being read may now be in neither this checkpoint
                # nor the next, so this one must never complete.
                self._read_error = error
                raise
        return self._complete or len(self._slices) >= _QUEUED_SLICES_MAX

    def _read_slice(self) -> None:
        if self._dropped_values:
            self._note_dropped()
            return

        budget, complete = _SLICE, False
        while budget > 0 and not complete:
            if self._unread:
                read = self._unread[-1].read_some(budget)
                if read < budget:
                    self._unread.pop()
                budget -= read
            elif (value := self._keyspace.ledger.next_snapshot()) is not None:
                budget -= self._add(value)
            else:
                complete = True

        ready, self._slice = self._slice, []
        if self._unread:
            # The last value is not fully read, so it moves on to the next slice.
            self._slice.append(ready.pop())
        if ready:
            self._slices.append(ready)
        # Set this after queueing the slice. Otherwise the writer could see it, stop,
        # and commit a checkpoint that lacks the last slice.
        self._complete = complete

    def _add(self, value: StreamSnapshot | CollectionSnapshot | String) -> int:
        """Add a value to the slice; return as how many records it counts."""
        self._slice.append(value)
        if type(value) not in (String, CollectionSnapshot):
            self._awaiting_outcome.append(value)

        if isinstance(value, StreamSnapshot):
            self._load_pinned(value.stream, value.dropped_nodes)
            self._unread += [g.rest for g in value.groups if g.rest is not None]
            self._unread += [value.schedule.rest] if value.schedule else []
            pending = sum(len(group.pending) for group in value.groups)
            return 1 + len(value.nodes) + len(value.dropped_nodes) + pending

        self._keys[value.db].append(value.key)
        if isinstance(value, ListSnapshot):
            self._load_pinned(value.value, value.removed_chunks)
        body = value.body if isinstance(value, CollectionSnapshot) else value.data
        return 1 + len(body) // _RECORD_BYTES

    def values(self) -> Iterator[ValueSnapshot]:
        """Read the rest of the snapshot on this thread, and yield all that is not
        written."""
        while not self.read_slice() or self._slices:
            while self._slices:
                yield from self._slices.popleft()

    def _values_from_event_loop(self) -> Iterator[ValueSnapshot]:
        """Yield the values as the event loop reads them."""
        idle = Event()
        while not self._complete or self._slices:
            if self._cancelled:
                msg = "the checkpoint was cancelled"
                raise WriteFailed(msg)
            if self._slices:
                yield from self._slices.popleft()
            else:
                idle.wait(_WAIT_S)

    def cancel(self) -> None:
        """Have the writer give up, as the rest of the snapshot will not be read."""
        self._cancelled = not self._complete

    def _note_dropped(self) -> None:
        """Record a slice of the dropped values, and release the references to them."""
        for _ in range(min(_DROPPED_PER_SLICE, len(self._dropped_values))):
            value = self._dropped_values.pop()
            self._dropped.append((value.number, value.has_parts()))
            if isinstance(value, Stream):
                self._load_pinned(value, [*value.nodes, *value.dropped_nodes])
            elif isinstance(value, ListValue) and value.has_parts():
                self._load_pinned(value, value.elements().removed_chunks)

    def start(self) -> None:
        """Start the thread that writes the snapshot, once ``read_slice`` is True."""
        values = self._values_from_event_loop()
        self._thread = Thread(
            target=self._write, args=(values,), name="checkpoint", daemon=True
        )
        try:
            self._thread.start()
        except RuntimeError as error:
            self.failure = WriteFailed(f"no checkpoint: {describe_error(error)}")

    def throttle(self, seconds: float) -> None:
        """Speed up because the journal is long: read more slices, write without pauses.

        While the thread has enough to write, the caller is blocked for up to
        ``seconds``.
        """
        self._hurry.set()
        if any(self.read_slice() for _ in range(_CATCH_UP_SLICES)):
            self._wait_for_writer(seconds)

    def finish(self) -> None:
        """Complete the checkpoint synchronously. Check ``failure`` afterwards."""
        self._hurry.set()
        if not self.started:
            while self._dropped_values:  # The write begins with their deletions.
                self.read_slice()
            self._write(self.values())
        while self.running:
            if self.read_slice():
                self._wait_for_writer(None if self._complete else _PAUSE_S)

    def _wait_for_writer(self, seconds: float | None) -> None:
        if self._thread is not None and self._thread.is_alive():
            self._thread.join(seconds)

    def free_nodes(self) -> None:
        """After a successful write, make the stored nodes evictable."""
        stored: list[Node] = []
        for value in self._awaiting_outcome:
            if isinstance(value, (CollectionSnapshot, PopsSnapshot)):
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

    def restore_unstored(self) -> Sequence[tuple[int, bool]]:
        """After a failed write, mark the values dirty again; return the dropped ones.

        The next checkpoint stores their state at that time, so data deleted meanwhile
        takes no disk space.
        """
        deque(self.values(), maxlen=0)  # Read the rest, so that every value is noted.

        ledger = self._keyspace.ledger
        for value in self._awaiting_outcome:
            if isinstance(value, ScriptsSnapshot):
                self._keyspace.scripts.restore_unstored(value)
            elif isinstance(value, CollectionSnapshot):
                value.restore_unstored()
            elif isinstance(value, StreamSnapshot) and ledger.holds(value.stream):
                value.stream.restore_unstored(value)

        # A value that was renamed or replaced since the snapshot is not found by its
        # key, but that change has made it dirty already.
        for db, keys in self._keys.items():
            for key in keys:
                if (original := self._keyspace.databases[db].get(key)) is not None:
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
        return self._keyspace.is_current(stream)

    def _write(self, values: Iterator[ValueSnapshot]) -> None:
        try:
            self.garbage_left = self._image.write(
                self.state, values, self._dropped, self._pause
            )
        except WriteFailed as exc:
            # The tracebacks' frames refer to the error and to this snapshot: a
            # reference cycle.
            drop_tracebacks(exc)
            self.failure = exc
        else:
            self.failure = None
            # Free these long lists in steps, so that the event loop can take the GIL in
            # between.
            lists: list[list[Any]] = [self._dropped, *self._keys.values()]
            for written in lists:
                while written:
                    del written[-_SLICE:]

    def _pause(self) -> bool:
        """Yield the GIL and the disk to the event loop for a moment, unless somebody
        waits for the checkpoint. Return whether the checkpoint may take its time."""
        return not (self._hurry.wait(_PAUSE_S) or self.is_urgent)
