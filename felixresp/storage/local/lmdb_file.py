"""The local checkpoint database: all records in one LMDB environment.

A checkpoint is written on its own thread, and sees only immutable snapshots: see
lmdb_writer.py. Reads use short transactions, so that the pages of old versions are soon
reusable.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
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
from felixresp.storage.base import Corrupt, NoAnswer, StoreError
from felixresp.storage.checkpoint import image
from felixresp.storage.checkpoint.image import Reader, Rows, WriteFailed, open_record
from felixresp.storage.formats import records
from felixresp.storage.formats.records import State, ValueSnapshot
from felixresp.storage.local import lmdb_chunks, lmdb_space
from felixresp.storage.local.disk import Disk, is_full
from felixresp.storage.local.lmdb_copy import Copy, freed_later, remove_copies
from felixresp.storage.local.lmdb_rollback import is_save_point, roll_back
from felixresp.storage.local.lmdb_tables import ENGINE, PAYLOADS, SLICES, STATE
from felixresp.storage.local.lmdb_truncation import pad_file, refuse_truncated
from felixresp.storage.local.lmdb_writer import Pause, RowWriter
from felixresp.system.files import allocate, has_record_lock
from felixresp.system.out_of_memory import describe_error, lacks_memory

_FOLDER = "lmdb"
_MAP_BYTES = 2**40  # An upper limit; the file grows as needed.
_MAP_BYTES_MIN = 64 * MiB
_LOCK_BYTES = 8192  # The lock file's size with LMDB's default number of readers.
_NEXT_STEP = "free some space, or pass another --dir"
_NAMES = (*image.NAMES, SLICES)

# LMDB's errors for a file that is foreign, damaged, or holds other records.
_NOT_OURS = (
    lmdb.InvalidError,
    lmdb.VersionMismatchError,
    lmdb.CorruptedError,
    lmdb.IncompatibleError,
)

# LMDB's errors for a corrupt page.
_DAMAGED = (lmdb.CorruptedError, lmdb.PageNotFoundError, lmdb.BadTxnError)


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
        allocate(file, 0, _LOCK_BYTES)
    except OSError as error:
        if is_full(error):  # Ignore file systems that cannot preallocate.
            raise
    finally:
        os.close(file)


def _leave_lock(folder: Path) -> None:
    """With LMDB closed, before its file changes. Raises OSError.

    LMDB resets its lock file, which has the number of the last commit, only if no other
    process has it open. Such a reader keeps the old one.
    """
    path = folder / "lock.mdb"
    with suppress(FileNotFoundError), path.open("r+b") as file:
        if has_record_lock(file.fileno()):
            path.unlink()


def _open_environment(folder: Path) -> lmdb.Environment:
    """Open LMDB with the largest map, or with half of a limited address space."""
    file = folder / "data.mdb"
    # An existing file selects the engine that wrote it.
    engine = None if file.exists() and file.stat().st_size else ENGINE
    open_map = partial(lmdb.open, str(folder), max_dbs=len(_NAMES), lib_version=engine)
    map_bytes = _MAP_BYTES
    while True:
        try:
            environment = open_map(map_size=map_bytes)
        except lmdb.MemoryError:
            if map_bytes <= _MAP_BYTES_MIN:
                raise
            map_bytes //= 2
            continue
        if map_bytes == _MAP_BYTES:
            return environment
        environment.close()
        return open_map(map_size=map_bytes // 2)


def _explain(error: Exception, next_step: str) -> str:
    return describe_error(error) if lacks_memory(error) else f"{error}; {next_step}"


class CheckpointFile:
    """The LMDB database. Raises StoreError if it cannot be opened."""

    def __init__(self, directory: Path, disk: Disk | None = None) -> None:
        self._path = directory / _FOLDER
        self._file = database_path(directory).resolve()  # It may be a link.
        self._disk = disk or Disk()
        self._writing = Lock()
        # Space is low: the next checkpoint needs the pages that this one frees.
        self.is_tight = False
        self.garbage_bytes = _MAP_BYTES  # Its space for deletions that can wait.
        self.written_bytes = 0  # The records that the last checkpoint put.
        # Open long-running readers, such as backups.
        self._readers = 0
        self._copied = -1  # The number of the commit that the last copy began with.
        # The file may have been replaced, also by a server that was killed since. No
        # checkpoint may be written while a power cut could bring the old one back.
        self._name_is_durable = False
        with suppress(OSError):
            remove_copies(self._file, self._disk)
        self._open_file()

    def _open_file(self) -> None:
        """Open LMDB, and roll back a checkpoint that was not completed."""
        self._is_open = False
        try:
            _preallocate_lock(self._path)
            self._env = _open_environment(self._path)
            try:
                # First, as any commit may overwrite the pages that a rollback needs.
                self._roll_back()
                pad_file(self._file, self._full_bytes)
                self._dbs = {name: self._env.open_db(name.encode()) for name in _NAMES}
            except Exception:
                self._env.close()
                raise
        except _NOT_OURS as exc:
            raise self._not_ours(str(exc)) from None
        except (lmdb.Error, OSError) as exc:
            msg = f"cannot open {self._path}: {_explain(exc, _NEXT_STEP)}"
            raise StoreError(msg) from None
        self._is_open = True

    def _roll_back(self) -> None:
        """Go back to the save point, if there is one."""
        state = self._stored_state()
        if state is not None and is_save_point(STATE, state):
            self._env.close()
            _leave_lock(self._path)
            roll_back(self._file, state)
            _preallocate_lock(self._path)
            self._env = _open_environment(self._path)
            refuse_truncated(self._file, self._full_bytes, len(_NAMES))
            os.truncate(self._file, self._full_bytes)

    def _stored_state(self) -> bytes | None:
        """Read the state's record without a commit. Raises Corrupt."""
        self._env.reader_check()
        refuse_truncated(self._file, self._full_bytes, len(_NAMES))
        with self._env.begin() as txn, txn.cursor() as tables:
            if not tables.first():
                return None
            if not tables.set_key(STATE):  # The first table that felixresp creates.
                why = "it has no records of felixresp"
                raise self._not_ours(why)
        with self._env.begin(db=self._env.open_db(STATE, create=False)) as txn:
            return txn.get(STATE)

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
                self._reuse_freed_pages()

    def reopen(self) -> None:
        """Reopen LMDB to release the memory of all pages that it wrote or read.

        Does nothing while a long-running reader is open. Raises StoreError.
        """
        if self._readers:
            return
        with self._writing:
            self._env.close()
            self._open_file()

    @property
    def has_readers(self) -> bool:
        return self._readers > 0

    def copy(self) -> Copy:
        """Begin a copy without free pages, while no checkpoint runs. Raises OSError."""
        self._copied = self._env.info()["last_txnid"]
        return Copy(self._file, self._disk)

    def replace_by(self, copy: Copy) -> None:
        """Continue with a complete copy. No reader may be open.

        Raises OSError or StoreError, and then goes on with either file.
        """
        if not self._is_open or self._env.info()["last_txnid"] != self._copied:
            msg = "it has changed during the copy"
            raise StoreError(msg)
        with self._writing, freed_later(self._file):
            self._env.close()
            try:
                _leave_lock(self._path)
                self._name_is_durable = False
                self._disk.rename(copy.path, self._file)
            finally:
                self._open_file()

    def _reuse_freed_pages(self) -> None:
        """Commit a no-op: LMDB reuses freed pages only two transactions later."""
        with self._env.begin(write=True, db=self._dbs["state"]) as txn:
            if (state := txn.get(STATE)) is not None:
                txn.put(STATE, state)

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
        """The file's size; 0 if unknown."""
        try:
            return self._file.stat().st_size
        except OSError:
            return 0

    @property
    def used_bytes(self) -> int:
        """The size of the pages that hold records; that of the file if unknown."""
        try:
            tables = self._statistics()
        except (lmdb.Error, StoreError):
            return self.size_bytes
        return sum(map(lmdb_space.used_bytes, tables.values()))

    @property
    def copied_bytes(self) -> int:
        """The most space that a checkpoint of deletions takes; 0 if unknown."""
        try:
            return lmdb_space.copied_bytes(self._statistics())
        except (lmdb.Error, StoreError):
            return 0

    def _statistics(self) -> dict[str, Any]:
        with self._begin() as txn:
            return {name: txn.stat(db) for name, db in self._dbs.items()}

    def release_free_pages(self) -> bool:
        """Give their space to the file system, if it can take it. Returns False if a
        reader may still need them."""
        with self._writing, suppress(lmdb.Error, OSError):
            if not self._is_open or lmdb_space.has_readers(self._env):
                return False
            self._env.sync(True)  # The commit before the last one uses some of them.
            lmdb_space.punch_free_pages(self._file)
        return True

    @property
    def free_bytes(self) -> int:
        """Disk space that the file occupies but does not use; 0 if unknown."""
        try:
            return max(self._file.stat().st_blocks * 512 - self.used_bytes, 0)
        except OSError:
            return 0

    def close(self) -> None:
        self._env.close()

    def read_state(self) -> State | None:
        """Return the state, None if new. Raises StoreError for an unknown version."""
        with self._begin() as txn:
            data = txn.get(STATE, db=self._dbs["state"])
        if data is None:
            return None
        return records.decode_state(open_record(str(self._path), STATE, data))

    def read(self, stream: int, nodes: Iterable[Evictable], cache: NodeCache) -> None:
        """Load the nodes' payloads and indexes. Raises Unreadable."""
        try:
            with self._begin(buffers=True) as txn:
                db = self._dbs[PAYLOADS]  # After _begin(), which may reopen LMDB.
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
        db = self._dbs[SLICES]
        return lambda key: txn.get(key, b"", db)

    # --- reading records

    @contextmanager
    def reader(self) -> Iterator[Reader]:
        """Open a consistent view of all records. Raises NoAnswer in the middle of a
        large checkpoint."""
        txn = self._begin()
        if is_save_point(STATE, txn.get(STATE, db=self._dbs["state"])):
            txn.abort()
            msg = f"{self._path} is in the middle of a checkpoint"
            raise NoAnswer(msg)
        self._readers += 1
        try:
            yield self._reader(txn)
        finally:
            self._readers -= 1
            txn.abort()

    def load(self, keyspace: Keyspace) -> None:
        """Load the keyspace. Raises Corrupt, or StoreError for an unknown version."""
        try:
            with self._begin() as txn:
                image.load(self._reader(txn), keyspace)
        except lmdb.Error as exc:
            msg = f"cannot read {self._path}: {_explain(exc, 'restore a backup')}"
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
            if not prefix and name != PAYLOADS:
                yield from cursor.iternext()
                return
            for key, data in cursor.iternext():
                if not key.startswith(prefix):
                    return
                yield key, lmdb_chunks.join(data, fetch) if name == PAYLOADS else data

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
            rows.put("state", STATE, records.encode_state(state))
        self.written_bytes = rows.put_bytes
        return left

    def fill(self, reader: Reader) -> None:
        """Copy another database's records into this empty one. Raises WriteFailed."""
        with self._writer(lambda: None) as rows:
            image.copy(reader, rows)

    @contextmanager
    def _writer(self, pause: Pause) -> Iterator[RowWriter]:
        """Write all of the block's records, or none. Raises WriteFailed."""
        try:
            with self._writing:
                if not self._name_is_durable:
                    self._disk.sync_directory(self._file.parent)
                    self._name_is_durable = True
                with closing(
                    RowWriter(
                        self._env, self._dbs, self._file, pause, self.garbage_bytes
                    )
                ) as rows:
                    yield rows
                    rows.commit()
        except Exception as exc:
            failure = WriteFailed(f"cannot write {self._file}: {describe_error(exc)}")
            if isinstance(exc, _DAMAGED):
                failure.next_step = "restore a backup"
            elif lacks_memory(exc):
                failure.next_step = ""
            else:  # LMDB reports a partial write as an I/O error.
                failure.lacks_space = isinstance(exc, (lmdb.Error, OSError))
            raise failure from exc
        with suppress(lmdb.Error, OSError):
            if self.is_tight:
                with self._writing:
                    self._reuse_freed_pages()
            pad_file(self._file, self._full_bytes)
