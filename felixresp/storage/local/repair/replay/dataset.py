"""The keyspace of a repair, over the new database and with a bounded cache."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from felixresp.config import MiB, Settings
from felixresp.engine.changes import Change
from felixresp.engine.errors import NotResident
from felixresp.engine.evictable import Evictable
from felixresp.engine.ids import EntryID
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.nodes import Node, View
from felixresp.engine.streams.stream import Stream
from felixresp.engine.value import Value
from felixresp.storage.checkpoint.checkpoint import Checkpoint
from felixresp.storage.formats.frames import Position
from felixresp.storage.formats.records import State
from felixresp.storage.local.lmdb_file import CheckpointFile
from felixresp.storage.replay import Replay

_CACHE_BYTES = 16 * MiB


class Dataset:
    """Loads, changes and saves the keyspace. Raises StoreError, WriteFailed."""

    def __init__(self, folder: Path) -> None:
        self.keyspace = Keyspace(Settings(cache_max_bytes=_CACHE_BYTES))
        self._cache = self.keyspace.ledger.cache
        self._database = CheckpointFile(folder)
        self._replay = Replay(self.keyspace, self._read)

    def load(self) -> None:
        self._database.load(self.keyspace)

    def close(self) -> None:
        self._database.close()

    def _read(self, value: Value, nodes: Iterable[Evictable]) -> None:
        self._database.read(value.number, nodes, self._cache)

    def run[T](self, verb: Callable[[], T]) -> T:
        """Call an engine function, again after loading any nodes that it needs."""
        self._cache.shrink(_CACHE_BYTES)
        while True:
            try:
                return verb()
            except NotResident as missing:
                self._read(missing.value, missing.nodes)

    def apply(self, change: Change) -> None:
        self.run(lambda: self.keyspace.apply(change))

    def view(self, stream: Stream, node: Node) -> View:
        return self.run(lambda: stream.view(node))

    def contains(self, stream: Stream, id_: EntryID) -> bool:
        return self.run(lambda: stream.contains(id_))

    def count_until(self, stream: Stream, id_: EntryID) -> int:
        return self.run(lambda: stream.count_until(id_))

    def ids(self, stream: Stream, first: EntryID, last: EntryID) -> Iterator[EntryID]:
        """Yield the IDs of the entries in this range."""
        if stream.nodes and first <= last:
            start = max(stream.node_index(first), 0)
            for node in stream.nodes[start : stream.node_index(last) + 1]:
                view = self.view(stream, node)
                for at in range(view.position(first), view.position(last + 1)):
                    if view.is_live(at):
                        yield view.ids[at]

    def tidy(self) -> None:
        """After a batch: free memory, with a checkpoint if entries fill it."""
        self._replay.tidy()
        if self._cache.bytes > 2 * _CACHE_BYTES:
            self.save()

    def save(self) -> None:
        """Write a checkpoint that needs no journal."""
        self._replay.tidy()
        state = State(
            Position(1, 0, 0), self.keyspace.ledger.next_number, 0, clean=True
        )
        checkpoint = Checkpoint(self.keyspace, self._database, state)
        checkpoint.finish()
        if checkpoint.failure is not None:
            raise checkpoint.failure
        checkpoint.free_nodes()
