"""Write one checkpoint into LMDB.

It is one transaction, or if it is large, several that are rolled back together: see
lmdb_rollback.py.

A deletion takes disk space before it frees any: LMDB copies the page, and lists the
freed pages. Garbage and the slices of deleted payloads are never read again, so they
are deleted only as far as ``garbage_bytes`` allows, and the rest by later checkpoints.
"""

from __future__ import annotations

from pathlib import Path

import lmdb

from felixresp.config import MiB
from felixresp.storage.base import StoreError
from felixresp.storage.checkpoint import image
from felixresp.storage.checkpoint.image import Pause
from felixresp.storage.formats import records
from felixresp.storage.local import lmdb_chunks
from felixresp.storage.local.lmdb_rollback import is_save_point, save_point
from felixresp.storage.local.lmdb_space import FREE_LIST_PART
from felixresp.storage.local.lmdb_tables import DEFERRED, PAYLOADS, SLICES, STATE

_BATCH = 64  # Records written between pauses.
_DIRTY_BYTES = 16 * MiB  # Changed pages that LMDB may keep in memory, by estimate.
_CHANGE_BYTES = 128  # What a put or delete adds to that estimate, besides its data.
# The journal's fsync waits behind LMDB's. So unless the checkpoint is urgent, it
# commits after this many bytes.
_PACED_BYTES = MiB // 2
_GARBAGE_MAX = 20_000  # Garbage records deleted per checkpoint.
_GARBAGE_PAGES_MIN = 4  # Even the tightest checkpoint makes progress.
_SWEPT_BYTES_MAX = 128 * MiB  # Limited, as a sweep does not commit in between.
_SLICE_KEY_BYTES = 8
_DEFERRED_MAX = 240  # Keys in a list of deferred slices: two lists fill a page.


class RowWriter:
    """The puts and deletes of one checkpoint, with regular pauses and commits."""

    def __init__(
        self,
        env: lmdb.Environment,
        dbs: dict[str, lmdb._Database],
        file: Path,
        pause: Pause,
        garbage_bytes: int,
    ) -> None:
        self.put_bytes = 0
        self._env = env
        self._dbs = dbs
        self._file = file
        self._pause = pause
        self._page_bytes: int = env.stat()["psize"]

        self._changes = 0
        self._is_paced = False
        self._garbage_bytes = max(garbage_bytes, _GARBAGE_PAGES_MIN * self._page_bytes)
        # Keys of slices that are to be deleted later, and are not in a stored list yet.
        self._deferred: list[bytes] = []
        # A read transaction, open from the first intermediate commit on. It keeps LMDB
        # from reusing the pages of the last complete checkpoint.
        self._before: lmdb.Transaction[bytes] | None = None

        self._begin()
        if is_save_point(STATE, self._cursors["state"].get(STATE)):
            self.close()
            msg = "the last checkpoint is not rolled back yet"
            raise StoreError(msg)

        self._last_keys = {
            name: cursor.key() if cursor.last() else b""
            for name, cursor in self._cursors.items()
        }
        number = lmdb_chunks.next_number(self._last_keys[SLICES])
        self._splitter = lmdb_chunks.Splitter(self._page_bytes, number)

    def _begin(self) -> None:
        self._txn = txn = self._env.begin(write=True)
        self._cursors = {name: txn.cursor(db) for name, db in self._dbs.items()}
        self._slices = self._cursors[SLICES]
        self._dirty_bytes, self._committed_bytes = 0, self.put_bytes
        self._dirty_pages: set[tuple[str, bytes, int]] = set()
        values = txn.stat(self._dbs["values"])
        self._values_per_page: int = values["entries"] // (values["leaf_pages"] or 1)

    def _before_change(self, name: str, key: bytes, size_bytes: int) -> None:
        """Commit if the transaction is large enough, then add the coming change to the
        estimate of its dirty pages."""
        is_due = (
            self._is_paced and self.put_bytes - self._committed_bytes >= _PACED_BYTES
        )
        if (is_due or self._dirty_bytes >= _DIRTY_BYTES) and name != "state":
            # The save point must be part of the first intermediate commit. Otherwise a
            # crash would leave half a checkpoint that cannot be undone.
            if self._before is None:
                self._before = self._env.begin()
                record = records.seal(STATE, save_point(self._file, self._page_bytes))
                self._cursors["state"].put(STATE, record)
            self._txn.commit()
            self._begin()

        # Count the data twice, as pages may be half empty. Count a whole page for each
        # new range of keys, as only neighbouring keys share one.
        self._dirty_bytes += 2 * size_bytes + _CHANGE_BYTES
        part = key[-1] // (self._values_per_page or 256) if name == "values" else 0
        if (page := (name, key[:-1], part)) not in self._dirty_pages:
            self._dirty_pages.add(page)
            self._dirty_bytes += self._page_bytes

    def commit(self) -> None:
        db = self._dbs["state"]
        if self._before and is_save_point(STATE, self._txn.get(STATE, db=db)):
            # A fill writes no state, so the save point is still there. Put the earlier
            # state back.
            self._txn.delete(STATE, db=db)
            if (state := self._before.get(STATE, db=db)) is not None:
                self._txn.put(STATE, state, db=db)
        self._txn.commit()

    def close(self) -> None:
        self._txn.abort()
        if self._before is not None:
            self._before.abort()

    def put(self, name: str, key: bytes, data: bytes, *, grows: bool = False) -> None:
        self._before_change(name, key, len(data))
        self.put_bytes += len(data)
        data = records.seal(key, data)
        if name == PAYLOADS:
            self._put_payload(key, data, grows=grows)
        elif not self._append(name, key, data):
            self._cursors[name].put(key, data)
        self._after_change()

    def _append(self, name: str, key: bytes, data: bytes) -> bool:
        """Append the record if its key is the table's highest; return whether it was.

        An append leaves full pages; a put splits them, and may leave a single record in
        each.
        """
        if key <= self._last_keys[name]:
            return False
        self._last_keys[name] = key
        return self._cursors[name].put(key, data, append=True)

    def _put_payload(self, key: bytes, data: bytes, *, grows: bool) -> None:
        if not grows:
            data, rest = self._splitter.split(key, data)
            if rest:
                self._slices.putmulti(rest, append=True)
        if self._append(PAYLOADS, key, data):
            return
        cursor = self._cursors[PAYLOADS]
        # If a payload is being replaced, its slices must be deleted too.
        if not cursor.put(key, data, overwrite=False):
            self._delete_slices(key, cursor.get(key, b""))
            cursor.put(key, data)

    def _delete_slices(self, key: bytes, payload: bytes) -> None:
        for slice_key in lmdb_chunks.keys_of(key, payload):
            self._delete_slice(slice_key)

    def _delete_slice(self, key: bytes) -> None:
        if self._garbage_bytes > 0:
            self._garbage_bytes -= self._page_bytes
            self._txn.delete(key, b"", self._dbs[SLICES])
        # Defer only a slice that exists. A missing one's number may be reused, and the
        # later deletion would then hit a live slice.
        elif self._slices.set_key(key):
            self._deferred.append(key)
            if len(self._deferred) == _DEFERRED_MAX:
                self._list_deferred()

    def _list_deferred(self) -> None:
        if self._deferred:
            key = DEFERRED + self._deferred[0]
            self._slices.put(key, records.seal(key, b"".join(self._deferred)))
            self._deferred.clear()

    def delete(self, name: str, key: bytes) -> None:
        self._before_change(name, key, 0)
        if name != PAYLOADS:
            self._txn.delete(key, b"", self._dbs[name])
        elif (payload := self._cursors[name].pop(key)) is not None:
            self._delete_slices(key, payload)
        self._after_change()

    def clear(self) -> None:
        for name, db in self._dbs.items():
            if name != "state":
                self._txn.drop(db, delete=False)

    def mark_garbage(self, prefix: bytes) -> None:
        """Queue all records of this stream or group for incremental deletion."""
        self.put("garbage", prefix, bytes((records.RECORD_VERSION,)))

    def sweep(self) -> bool:
        """Delete a batch of garbage; return True if more remains."""
        self._garbage_bytes = min(self._garbage_bytes, _SWEPT_BYTES_MAX)
        remains = self._sweep_prefixes()
        while self._garbage_bytes > 0 and self._has_deferred():
            self._sweep_deferred()
        self._list_deferred()
        return remains or self._has_deferred()

    def _has_deferred(self) -> bool:
        return self._slices.first() and self._slices.key().startswith(DEFERRED)

    def _sweep_deferred(self) -> None:
        """Delete the list at the cursor, with its slices."""
        key, data = self._slices.item()
        self._slices.delete()
        # Skip a damaged list: it might name slices that are in use.
        if records.checksum_ok(key, data):
            for at in range(0, len(data) - records.CHECK_BYTES, _SLICE_KEY_BYTES):
                self._delete_slice(data[at : at + _SLICE_KEY_BYTES])
                self._after_change()

    def _sweep_prefixes(self) -> bool:
        budget = _GARBAGE_MAX
        with self._txn.cursor(self._dbs["garbage"]) as garbage:
            while garbage.first():
                prefix = bytes(garbage.key())
                for name in image.names_under(prefix):
                    budget -= self._sweep_table(name, prefix, budget)
                    if budget <= 0 or self._garbage_bytes <= 0:
                        return True
                garbage.delete()
        return False

    def _sweep_table(self, name: str, prefix: bytes, limit: int) -> int:
        deleted = 0
        with self._txn.cursor(self._dbs[name]) as cursor:
            cursor.set_range(prefix)
            # delete() advances the cursor; its key is empty at the end.
            while deleted < limit and cursor.key().startswith(prefix):
                if self._garbage_bytes <= 0:
                    break
                key, data = cursor.item()
                if name == PAYLOADS:
                    self._delete_slices(key, data)
                cursor.delete()
                self._garbage_bytes -= len(data) // FREE_LIST_PART
                deleted += 1
                self._after_change()

        # Emptied pages are freed, so a range costs only the copies of the pages at its
        # ends.
        if deleted:
            self._garbage_bytes -= self._page_bytes
        return deleted

    def _after_change(self) -> None:
        self._changes += 1
        if self._changes % _BATCH == 0:
            self._is_paced = self._pause()
