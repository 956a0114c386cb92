"""The local checkpoint database: all records in one LMDB environment.

No other module imports lmdb. A checkpoint is one write transaction on its own thread,
and sees only immutable snapshots. Reads use short transactions, so that the pages of
old versions are soon reusable.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from threading import Lock
from typing import Any

import lmdb

from felixresp.config import MiB
from felixresp.engine.evictable import Evictable
from felixresp.engine.groups.group import Group
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.cache import NodeCache
from felixresp.storage.base import Corrupt, StoreError
from felixresp.storage.checkpoint import image
from felixresp.storage.checkpoint.image import Reader, Rows, WriteFailed, open_record
from felixresp.storage.formats import records
from felixresp.storage.formats.records import State, ValueSnapshot
from felixresp.storage.local import lmdb_chunks
from felixresp.storage.local.disk import is_full
from felixresp.storage.local.lmdb_truncation import pad_file, refuse_truncated

_FOLDER = "lmdb"
_MAP_BYTES = 2**40  # An upper limit; the file grows as needed.
_MAP_BYTES_MIN = 64 * MiB
_LOCK_BYTES = 8192  # The lock file's size with LMDB's default number of readers.
_NEXT_STEP = "free some space, or pass another --dir"
_BATCH = 64  # Records written between pauses.
_GARBAGE_MAX = 20_000  # Garbage records deleted per checkpoint.
_STATE = b"state"
_PAYLOADS, _SLICES = "payloads", "slices"  # A payload may continue in slices.
_NAMES = (*image.NAMES, _SLICES)

# LMDB's errors for a file that is foreign, damaged, or holds other records.
_NOT_OURS = (
    lmdb.InvalidError,
    lmdb.VersionMismatchError,
    lmdb.CorruptedError,
    lmdb.IncompatibleError,
)

# LMDB's errors for a corrupt page.
_DAMAGED = (lmdb.CorruptedError, lmdb.PageNotFoundError, lmdb.BadTxnError)

Pause = Callable[[], None]


def database_path(directory: Path) -> Path:
    return directory / _FOLDER / "data.mdb"


def _preallocate_lock(folder: Path) -> None:
    """Preallocate LMDB's lock file. Raises OSError.

    LMDB maps it, and writing to a mapped page on a full disk kills the process
    (SIGBUS).
    """
    folder.mkdir(exist_ok=True)
    file = os.open(folder / "lock.mdb", os.O_RDWR | os.O_CREAT, 0o644)
    try:
        os.posix_fallocate(file, 0, _LOCK_BYTES)
    except OSError as error:
        if is_full(error):  # Ignore file systems that cannot preallocate.
            raise
    finally:
        os.close(file)


def _open_environment(folder: Path) -> lmdb.Environment:
    """Open LMDB with the largest map, or with half of a limited address space."""
    map_bytes = _MAP_BYTES
    while True:
        try:
            environment = lmdb.open(
                str(folder), map_size=map_bytes, max_dbs=len(_NAMES)
            )
        except lmdb.MemoryError:
            if map_bytes <= _MAP_BYTES_MIN:
                raise
            map_bytes //= 2
            continue
        if map_bytes == _MAP_BYTES:
            return environment
        environment.close()
        return lmdb.open(str(folder), map_size=map_bytes // 2, max_dbs=len(_NAMES))


class CheckpointFile:
    """The LMDB database. Raises StoreError if it cannot be opened."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / _FOLDER
        self._file = database_path(directory)
        self._writing = Lock()
        # Space is low: the next checkpoint needs the pages that this one frees.
        self.is_tight = False
        # Open long-running readers, such as backups.
        self._readers = 0
        self._open_file()

    def _open_file(self) -> None:
        self._is_open = False
        try:
            _preallocate_lock(self._path)
            self._env = _open_environment(self._path)
        except _NOT_OURS as exc:
            raise self._not_ours(str(exc)) from None
        except (lmdb.Error, OSError) as exc:
            msg = f"cannot open {self._path}: {exc}; {_NEXT_STEP}"
            raise StoreError(msg) from None
        try:
            self._dbs = self._open_databases()
        except _NOT_OURS as exc:
            self.close()
            raise self._not_ours(str(exc)) from None
        except (lmdb.Error, OSError) as exc:
            self.close()
            msg = f"cannot open {self._path}: {exc}; {_NEXT_STEP}"
            raise StoreError(msg) from None
        except StoreError:
            self.close()
            raise
        self._is_open = True

    def renew(self) -> None:
        """Reopen LMDB after a failed write, and truncate the space that it took.

        Must not be called during a read.
        """
        with self._writing:  # The failed thread may still be cleaning up.
            self._env.close()
            self._open_file()
            with suppress(lmdb.Error, OSError):
                self._env.sync(True)  # LMDB rolled back, but without an fsync.
                os.truncate(self._file, self._full_bytes)
                self._release_freed_pages()

    def reopen(self) -> None:
        """Reopen LMDB to release the memory of all pages that it wrote or read.

        Does nothing while a long-running reader is open. Raises StoreError.
        """
        if self._readers:
            return
        with self._writing:
            self._env.close()
            self._open_file()

    def _release_freed_pages(self) -> None:
        """Commit a no-op: LMDB reuses freed pages only two transactions later."""
        with self._env.begin(write=True, db=self._dbs["state"]) as txn:
            if (state := txn.get(_STATE)) is not None:
                txn.put(_STATE, state)

    def _begin(self, *, buffers: bool = False) -> lmdb.Transaction[Any]:
        """Begin a read transaction. Raises StoreError.

        This also works between a failed write and renew(), and after a failed reopen().
        """
        if not self._is_open:
            self._open_file()
        begin: Callable[..., lmdb.Transaction[Any]] = self._env.begin
        try:
            return begin(buffers=buffers)
        except lmdb.PanicError:
            self.renew()
            return self._begin(buffers=buffers)

    def _open_databases(self) -> dict[str, lmdb._Database]:
        self._env.reader_check()
        refuse_truncated(self._file, self._full_bytes, len(_NAMES))
        with self._env.begin() as txn, txn.cursor() as cursor:
            # "state" is the first database that felixresp creates.
            is_foreign = cursor.first() and not cursor.set_key(_STATE)
        if is_foreign:
            why = "it has no records of felixresp"
            raise self._not_ours(why)
        pad_file(self._file, self._full_bytes)
        return {name: self._env.open_db(name.encode()) for name in _NAMES}

    def _not_ours(self, why: str) -> Corrupt:
        msg = (
            f"{self._file} is damaged or another program's ({why}): restore a backup,"
            " or pass another --dir"
        )
        return Corrupt(msg)

    def describe_limit(self) -> str:
        """Return a log line if the address space limits the file's size."""
        map_bytes = self._env.info()["map_size"]
        if map_bytes >= _MAP_BYTES:
            return ""
        return (
            f"{self._file} can grow to {map_bytes // MiB} MiB only, because the system"
            " limits the address space of this process (ulimit -v)"
        )

    @property
    def _full_bytes(self) -> int:
        """The file's full size, including free pages at its end that LMDB never
        wrote."""
        size_bytes: int = (self._env.info()["last_pgno"] + 1) * self._env.stat()[
            "psize"
        ]
        return size_bytes

    @property
    def size_bytes(self) -> int:
        return self._full_bytes

    @property
    def free_bytes(self) -> int:
        """Disk space that the file occupies but does not use; 0 if unknown."""
        try:
            taken_bytes = self._file.stat().st_blocks * 512
            with self._begin() as txn:
                parts = [txn.stat(db) for db in self._dbs.values()]
        except (lmdb.Error, OSError):
            return 0
        pages = sum(
            part["branch_pages"] + part["leaf_pages"] + part["overflow_pages"]
            for part in parts
        )
        return max(taken_bytes - pages * self._env.stat()["psize"], 0)

    def close(self) -> None:
        self._env.close()

    def read_state(self) -> State | None:
        """Return the state, None if new. Raises StoreError for an unknown version."""
        with self._begin() as txn:
            data = txn.get(_STATE, db=self._dbs["state"])
        if data is None:
            return None
        return records.decode_state(open_record(str(self._path), _STATE, data))

    def read(self, stream: int, nodes: Iterable[Evictable], cache: NodeCache) -> None:
        """Load the nodes' payloads and indexes. Raises Unreadable."""
        try:
            with self._begin(buffers=True) as txn:
                db = self._dbs[_PAYLOADS]  # After _begin(), which may reopen LMDB.
                fetch = self._slice_reader(txn)
                for node in nodes:
                    key = records.node_key(stream, node.first)
                    data = txn.get(key, db=db)
                    if data is not None:
                        data = lmdb_chunks.join(data, fetch)
                    image.load_node(str(self._path), key, data, node, cache)
        except lmdb.Error as exc:
            msg = f"cannot read {self._path}: {exc}"
            raise StoreError(msg) from exc

    def _slice_reader(self, txn: lmdb.Transaction[Any]) -> Callable[[bytes], Any]:
        """Return a function that fetches a slice, or b"" if it is missing."""
        db = self._dbs[_SLICES]
        return lambda key: txn.get(key, b"", db)

    # --- reading records

    @contextmanager
    def reader(self) -> Iterator[Reader]:
        """Open a consistent view of all records."""
        txn = self._begin()
        self._readers += 1
        try:
            yield self._reader(txn)
        finally:
            self._readers -= 1
            txn.abort()  # In lmdb 1.4, `with` raises if the file was closed meanwhile.

    def load(self, keyspace: Keyspace) -> None:
        """Load the keyspace. Raises Corrupt, or StoreError for an unknown version."""
        try:
            with self._begin() as txn:
                image.load(self._reader(txn), keyspace)
        except lmdb.Error as exc:
            msg = f"cannot read {self._path}: {exc}: restore a backup"
            raise StoreError(msg) from exc

    def read_groups(self, groups: Iterable[Group]) -> None:
        """Reload evicted groups. Raises Corrupt, StoreError."""
        try:
            with self._begin() as txn:
                image.read_groups(self._reader(txn), groups)
        except lmdb.Error as exc:
            msg = f"cannot read {self._path}: {exc}"
            raise StoreError(msg) from exc

    def _reader(self, txn: lmdb.Transaction[bytes]) -> Reader:
        return Reader(partial(self._rows, txn), str(self._path))

    def _rows(self, txn: lmdb.Transaction[bytes], name: str, prefix: bytes) -> Rows:
        fetch = self._slice_reader(txn)
        with txn.cursor(self._dbs[name]) as cursor:
            if prefix and not cursor.set_range(prefix):
                return
            if not prefix and name != _PAYLOADS:
                yield from cursor.iternext()
                return
            for key, data in cursor.iternext():
                if not key.startswith(prefix):
                    return
                yield key, lmdb_chunks.join(data, fetch) if name == _PAYLOADS else data

    # --- writing

    def write(
        self,
        state: State,
        values: Iterable[ValueSnapshot],
        dropped: Iterable[tuple[int, bool]],
        pause: Pause,
    ) -> bool:
        """Write a checkpoint; ``dropped`` has (number, is a stream) pairs.

        Returns True if garbage remains for the next one. Raises WriteFailed.
        """
        with self._writer(pause) as rows:
            image.write(rows, values, dropped)
            left = rows.sweep()
            rows.put("state", _STATE, records.encode_state(state))
        return left

    def fill(self, reader: Reader) -> None:
        """Copy another database's records into this empty one. Raises WriteFailed."""
        with self._writer(lambda: None) as rows:
            image.copy(reader, rows)

    @contextmanager
    def _writer(self, pause: Pause) -> Iterator[_Rows]:
        """Open a write transaction. Raises WriteFailed."""
        try:
            with self._writing, self._env.begin(write=True) as txn:
                rows = _Rows(txn, self._dbs, self._env.stat()["psize"], pause)
                yield rows
        except Exception as exc:  # Includes MemoryError.
            msg = f"cannot write {self._file}: {str(exc) or repr(exc)}"
            failure = WriteFailed(msg)
            if isinstance(exc, _DAMAGED):
                failure.next_step = "restore a backup"
            raise failure from exc
        with suppress(lmdb.Error, OSError):
            if self.is_tight:
                with self._writing:
                    self._release_freed_pages()
            pad_file(self._file, self._full_bytes)


class _Rows:
    """The puts and deletes of one transaction, with regular pauses."""

    def __init__(
        self,
        txn: lmdb.Transaction[bytes],
        dbs: dict[str, lmdb._Database],
        page_bytes: int,
        pause: Pause,
    ) -> None:
        self._txn = txn
        self._dbs = dbs
        self._pause = pause
        self._cursors = {name: txn.cursor(db) for name, db in dbs.items()}
        self._slices = self._cursors[_SLICES]
        self._slices.last()
        number = lmdb_chunks.next_number(self._slices.key())
        self._splitter = lmdb_chunks.Splitter(page_bytes, number)
        self._changes = 0

    def put(self, name: str, key: bytes, data: bytes, *, grows: bool = False) -> None:
        data = records.seal(key, data)
        if name == _PAYLOADS:
            self._put_payload(key, data, grows=grows)
        else:
            self._cursors[name].put(key, data)
        self._count()

    def _put_payload(self, key: bytes, data: bytes, *, grows: bool) -> None:
        if not grows:
            data, rest = self._splitter.split(key, data)
            if rest:
                self._slices.putmulti(rest, append=True)
        cursor = self._cursors[_PAYLOADS]
        if not cursor.put(key, data, overwrite=False):  # The old one may have slices.
            self._delete_slices(key, cursor.get(key, b""))
            cursor.put(key, data)

    def _delete_slices(self, key: bytes, payload: bytes) -> None:
        for number in lmdb_chunks.keys_of(key, payload):
            self._txn.delete(number, b"", self._dbs[_SLICES])

    def delete(self, name: str, key: bytes) -> None:
        if name != _PAYLOADS:
            self._txn.delete(key, b"", self._dbs[name])
        elif (payload := self._cursors[name].pop(key)) is not None:
            self._delete_slices(key, payload)
        self._count()

    def mark_garbage(self, prefix: bytes) -> None:
        """Queue all records of this stream or group for incremental deletion."""
        self.put("garbage", prefix, bytes((records.RECORD_VERSION,)))

    def sweep(self) -> bool:
        """Delete a batch of garbage; return True if more remains."""
        left = _GARBAGE_MAX
        with self._txn.cursor(self._dbs["garbage"]) as garbage:
            while garbage.first():
                prefix = bytes(garbage.key())
                for name in image.names_under(prefix):
                    left -= self._sweep_one(name, prefix, left)
                    if left <= 0:
                        return True
                garbage.delete()
        return False

    def _sweep_one(self, name: str, prefix: bytes, limit: int) -> int:
        deleted = 0
        with self._txn.cursor(self._dbs[name]) as cursor:
            found = cursor.set_range(prefix)
            while found and deleted < limit and bytes(cursor.key()).startswith(prefix):
                if name == _PAYLOADS:
                    self._delete_slices(*cursor.item())
                cursor.delete()
                deleted += 1
                self._count()
                # delete() advanced the cursor; its key is empty at the end.
                found = bool(cursor.key())
        return deleted

    def _count(self) -> None:
        self._changes += 1
        if self._changes % _BATCH == 0:
            self._pause()
