"""Fill an empty store with another's records, without the damaged payloads."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from felixresp.config import Settings
from felixresp.engine.collections.list_value import ListValue, lose_chunk
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.stream import Stream
from felixresp.engine.streams.trimming import lose
from felixresp.storage.base import StoreError
from felixresp.storage.checkpoint.image import Reader, Rows, WriteFailed, open_for_copy
from felixresp.storage.checkpoint.missing_payloads import (
    MissingPayload,
    PayloadInventory,
)
from felixresp.storage.stores import CheckpointedStore
from felixresp.system.transfer_report import TransferReport


class _IntactReader(Reader):
    """Skips damaged payloads, and keeps an inventory of what it has read."""

    def __init__(self, source: Reader, report: TransferReport) -> None:
        super().__init__(source.fetch, source.place)
        self.inventory = PayloadInventory()
        self._report = report

    def rows(self, name: str, prefix: bytes = b"") -> Rows:
        for key, data in self.fetch(name, prefix):
            if (record := open_for_copy(self.place, name, key, data)) is not None:
                self.inventory.add(name, key, record)
                self._report.add_bytes(len(data))
                yield key, record


def fill_store(
    store: CheckpointedStore, settings: Settings, source: Reader, report: TransferReport
) -> list[MissingPayload]:
    """Copy the records into an open store, and return the payloads that are missing.

    Afterwards the store can only be closed. Raises StoreError.
    """
    reader = _IntactReader(source, report)
    with writing():
        store.image.fill(reader)
    checkpoint(store)

    if missing := reader.inventory.missing():
        report.has_missing = True
        store.close()
        store.open(keyspace := Keyspace(settings))
        _drop_missing(keyspace, missing)
        # Discard the changes instead of journaling them: the checkpoint stores their
        # result.
        keyspace.take()
        checkpoint(store)
    return missing


@contextmanager
def writing() -> Iterator[None]:
    """Raise a failed write of a tool as StoreError."""
    try:
        yield
    except WriteFailed as failure:
        msg = str(failure)
        if failure.lacks_space:
            msg += "; give the target more space, and run this again"
        raise StoreError(msg) from None


def checkpoint(store: CheckpointedStore) -> None:
    """Write a checkpoint, and wait for it. Raises StoreError."""
    if not store.checkpoint(wait=True):
        raise StoreError(store.write_error())


def _drop_missing(keyspace: Keyspace, missing: Iterable[MissingPayload]) -> None:
    """Remove the entries of missing payloads, as a server does when it cannot read
    them."""
    by_key: defaultdict[tuple[int, bytes], set[int]] = defaultdict(set)
    for each in missing:
        by_key[each.db, each.key].add(each.first)

    for (db, key), firsts in by_key.items():
        value = keyspace.databases[db][key]
        if isinstance(value, ListValue):
            for chunk in [c for c in value.elements().chunks if c.first in firsts]:
                lose_chunk(keyspace, value, chunk)
        elif isinstance(value, Stream):
            pages = value.schedule.pages if value.schedule else ()
            for node in [*value.nodes, *(page.node for page in pages)]:
                if node.first in firsts:
                    lose(value, node)
