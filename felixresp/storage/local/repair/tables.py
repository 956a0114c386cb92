"""The new database, while a repair fills it and corrects its records."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import lmdb

from felixresp.config import MiB
from felixresp.storage.base import StoreError
from felixresp.storage.checkpoint import image
from felixresp.storage.formats import records
from felixresp.storage.local import lmdb_chunks
from felixresp.storage.local.lmdb_tables import ENGINE, PAYLOADS, SLICES

NAMES = (SLICES, *image.NAMES)  # Payloads can be verified only after their slices.
_DIRTY_BYTES = 16 * MiB
_ROW_BYTES = 256  # What a change adds to the dirty pages besides its data, by estimate.


class Tables:
    """The new database's tables, as a context manager. It turns LMDB's errors into
    StoreError, and syncs at its end."""

    def __init__(self, file: Path, expected_bytes: int) -> None:
        file.parent.mkdir(exist_ok=True)
        self._file = file
        self._env = lmdb.open(
            str(file.parent),
            map_size=4 * expected_bytes + 64 * MiB,
            max_dbs=len(NAMES),
            sync=False,
            lock=False,
            lib_version=ENGINE,
        )

        self._txn = self._env.begin(write=True)
        self._dbs = {
            name: self._env.open_db(name.encode(), self._txn) for name in NAMES
        }
        self._dirty_bytes = 0

    def __enter__(self) -> Tables:
        return self

    def __exit__(self, _type: object, error: BaseException | None, _at: object) -> None:
        try:
            if error is None:
                self._txn.commit()
                self._env.sync(True)
        except lmdb.Error as failure:
            error = failure
        finally:
            self._env.close()
        if isinstance(error, lmdb.Error):
            msg = f"cannot write {self._file}: {error}; free some space and try again"
            raise StoreError(msg) from None

    def add(self, name: str, key: bytes, sealed: bytes) -> bool:
        """Store a row that has its checksum, unless the key exists. Return whether it
        was stored."""
        self._make_room(len(sealed))
        put, db = self._txn.put, self._dbs[name]
        return put(key, sealed, append=True, db=db) or put(
            key, sealed, overwrite=False, db=db
        )

    def put(self, name: str, key: bytes, data: bytes) -> None:
        self._make_room(len(data))
        self._txn.put(key, records.seal(key, data), db=self._dbs[name])

    def delete(self, name: str, key: bytes) -> None:
        self._make_room(0)
        self._txn.delete(key, db=self._dbs[name])

    def _make_room(self, size_bytes: int) -> None:
        if self._dirty_bytes > _DIRTY_BYTES:
            self._txn.commit()
            self._txn, self._dirty_bytes = self._env.begin(write=True), 0
        self._dirty_bytes += size_bytes + _ROW_BYTES

    def count(self, name: str) -> int:
        return self._txn.stat(self._dbs[name])["entries"]

    def get(self, name: str, key: bytes) -> bytes:
        """Return a record without its checksum; empty if there is none."""
        data = self.raw(name, key)
        return (self.joined(data) if name == PAYLOADS else data)[: -records.CHECK_BYTES]

    def raw(self, name: str, key: bytes) -> bytes:
        return self._txn.get(key, b"", self._dbs[name])

    def joined(self, payload: bytes) -> bytes:
        return lmdb_chunks.join(payload, lambda key: self.raw(SLICES, key))

    def under(self, name: str, prefix: bytes = b"") -> Iterator[bytes]:
        """Yield the keys with this prefix. The table may change meanwhile."""
        key = self.key_from(name, prefix)
        while key and key.startswith(prefix):
            yield key
            key = self.key_from(name, key + b"\0")

    def prefixes(self, name: str, length: int) -> Iterator[bytes]:
        """Yield the different beginnings of the table's keys."""
        key = self.key_from(name, b"")
        while key:
            yield key[:length]
            key = self.key_from(name, key[:length] + b"\xff" * len(key))

    def key_from(self, name: str, start: bytes) -> bytes:
        """Return the first key at or above ``start``; empty if there is none."""
        with self._txn.cursor(self._dbs[name]) as cursor:
            return cursor.key() if cursor.set_range(start) else b""

    def key_below(self, name: str, end: bytes) -> bytes:
        with self._txn.cursor(self._dbs[name]) as cursor:
            found = cursor.prev() if cursor.set_range(end) else cursor.last()
            return cursor.key() if found else b""
