"""Recovery: replay the journaled changes on top of the last checkpoint."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from felixresp.engine.changes import Change
from felixresp.engine.errors import NotResident
from felixresp.engine.evictable import Evictable
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.value import Value
from felixresp.storage.base import Recovered
from felixresp.storage.formats.codec import Decoder, Undecodable, UnknownChange
from felixresp.system.out_of_memory import lacks_memory


class Damaged(Exception):
    """The changes do not match the keyspace."""


class Replay:
    """Applies commits to a keyspace. ``read`` loads the nodes that a change needs."""

    def __init__(
        self, keyspace: Keyspace, read: Callable[[Value, Iterable[Evictable]], None]
    ) -> None:
        self.changes = 0
        self.applied: list[Change] | None = None  # Collects the changes, if set.
        self._keyspace = keyspace
        self._read = read
        # Created at first use, because it builds an index of all values.
        self._decoder: Decoder | None = None

    def apply(self, data: bytes) -> None:
        """Apply the changes of one commit. Raises Damaged, UnknownChange."""
        if self._decoder is None:
            self._decoder = Decoder(self._keyspace)
        self.redo(self._decoder.changes(data))

    def tidy(self) -> None:
        """After each commit: free what a running server frees between commits."""
        keyspace = self._keyspace
        ledger = keyspace.ledger
        keyspace.take()
        ledger.seal()
        while ledger.maintenance.trash:
            ledger.maintenance.free_part()
        ledger.cache.shrink(ledger.settings.cache_max_bytes)

    def redo(self, changes: Iterable[Change]) -> None:
        """Apply changes. Raises Damaged."""
        apply, applied = self._keyspace.apply, self.applied
        try:
            for change in changes:
                self.changes += 1
                while True:
                    try:
                        apply(change)
                        break
                    except NotResident as missing:
                        self._read(missing.value, missing.nodes)
                if applied is not None:
                    applied.append(change)
        except UnknownChange:
            raise
        except Undecodable as exc:
            if lacks_memory(exc):
                raise MemoryError from exc
            raise Damaged(str(exc)) from exc
        except (LookupError, ValueError, AttributeError, AssertionError) as exc:
            msg = f"cannot be applied: {exc!r}"
            raise Damaged(msg) from exc

    def recovered(self, *, clean: bool, torn_bytes: int = 0) -> Recovered:
        streams = self._keyspace.streams()
        return Recovered(
            streams=len(streams),
            groups=sum(len(stream.groups) for stream in streams),
            entries=sum(stream.length for stream in streams),
            changes_replayed=self.changes,
            clean=clean,
            torn_bytes=torn_bytes,
        )
