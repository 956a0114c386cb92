"""The local checkpoint database: all records in one LMDB environment.

A checkpoint is written on its own thread, and sees only immutable snapshots: see
lmdb_writer.py. Reads use short transactions, so that the pages of old versions are soon
reusable.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from itertools import takewhile
from pathlib import Path
from threading import Lock
from typing import Any

import lmdb

from felixresp.config import MiB
from felixresp.engine.evictable import Evictable
from felixresp.engine.groups.group import Group
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.cache import NodeCache
from felixresp.storage.base import Corrupt, NoAnswer, StoreError, Unreadable
from felixresp.storage.checkpoint import image
from felixresp.storage.checkpoint.image import (
    Pause,
    Reader,
    Rows,
    WriteFailed,
    open_record,
)
from felixresp.storage.checkpoint.payloads import load_node
from felixresp.storage.formats import records
from felixresp.storage.formats.records import State, ValueSnapshot
from felixresp.storage.local import lmdb_chunks, lmdb_space
from felixresp.storage.local.damage.advice import advise_repair, with_repair
from felixresp.storage.local.damage.crash_report import CrashReport
from felixresp.storage.local.damage.file_errors import NO_SPACE, next_step, unusable
from felixresp.storage.local.damage.structure import check_structure, damaged, not_ours
from felixresp.storage.local.disk import Disk, is_full
from felixresp.storage.local.lmdb_copy import Copy, freed_later, remove_copies
from felixresp.storage.local.lmdb_rollback import is_save_point, roll_back
from felixresp.storage.local.lmdb_tables import ENGINE, PAYLOADS, SLICES, STATE
from felixresp.storage.local.lmdb_writer import RowWriter
from felixresp.system.files import allocate, has_record_lock
from felixresp.system.out_of_memory import describe_error, lacks_memory
from felixresp.system.paths import exists
from felixresp.system.private_files import (
    make_private_folder,
    open_private,
    private_file_mode,
)

_FOLDER = "lmdb"
_MAP_BYTES = 2**40  # An upper limit; the file grows as needed.
_MAP_BYTES_MIN = 64 * MiB
_LOCK_BYTES = 8192  # The lock file's size with LMDB's default number of readers.
_NAMES = (*image.NAMES, SLICES)

# LMDB's errors for a file that is foreign, damaged, or holds other records.
_NOT_OURS = (
    lmdb.InvalidError,
    lmdb.VersionMismatchError,
    lmdb.CorruptedError,
    lmdb.IncompatibleError,
)

# LMDB's errors for a corrupt page.
_DAMAGED = (
    lmdb.CorruptedError,
    lmdb.PageNotFoundError,
    lmdb.BadTxnError,
    lmdb.CursorFullError,
    lmdb.PageFullError,
    lmdb.IncompatibleError,
)


def database_path(directory: Path) -> Path:
    return directory / _FOLDER / "data.mdb"


def _preallocate_lock(folder: Path) -> None:
    """Preallocate LMDB's lock file. Raises OSError.

    LMDB maps it, and writing to a mapped page on a full disk kills the process
    (SIGBUS).
    """
    make_private_folder(folder)
    file = open_private(folder / "lock.mdb", os.O_RDWR | os.O_CREAT)
    try:
        allocate(file, 0, _LOCK_BYTES)
    except OSError as error:
        if is_full(error):  # Ignore file systems that cannot preallocate.
            raise
    finally:
        os.close(file)


def _unlink_lock_if_shared(folder: Path) -> None:
    """Delete LMDB's lock file if another process has it open. Raises OSError.

    Call this with LMDB closed, before the database file is changed. The lock file has
    the number of the last commit, and LMDB resets it only if no other process has it
    open. That process keeps the deleted file, and this one gets a new one.
    """
    path = folder / "lock.mdb"
    with suppress(FileNotFoundError), path.open("r+b") as file:
        if has_record_lock(file.fileno()):
            path.unlink()


def _create(file: Path, disk: Disk) -> None:
    """Create an empty database atomically, which LMDB itself does not do.

    Later opens need no ``lib_version``: py-lmdb picks it by the file's format.
    """
    new = file.with_name("creating")
    disk.remove(new)
    mode = private_file_mode(file.parent)
    with lmdb.open(
        str(new), subdir=False, lock=False, mode=mode, lib_version=ENGINE
    ) as env:
        # Sync before the rename, or a power cut could leave a torn data.mdb.
        env.sync(True)
    disk.rename(new, file)


def _open_environment(folder: Path) -> lmdb.Environment:
    """Open LMDB with the largest map, or with half of a limited address space."""
    mode = private_file_mode(folder)
    open_map = partial(lmdb.open, str(folder), max_dbs=len(_NAMES), mode=mode)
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


def pad_file(database: Path, full_bytes: int) -> None:
    """Extend the file over the free pages at its end, which LMDB may not write."""
    if database.stat().st_size < full_bytes:
        os.truncate(database, full_bytes)


class CheckpointFile:
    """The LMDB database. Raises StoreError if it cannot be opened."""

    def __init__(self, directory: Path, disk: Disk | None = None) -> None:
        self._directory = directory
        self._path = directory / _FOLDER
        # The database file may be a symlink.
        self._file = database_path(directory).resolve()
        self._disk = disk or Disk()
        self._writing = Lock()

        # Space is low, so the next checkpoint must be able to reuse the pages that the
        # current one frees.
        self.is_tight = False
        # The space that a checkpoint may take for deletions that can wait.
        self.garbage_bytes = _MAP_BYTES
        self.written_bytes = 0  # Bytes of the records that the last checkpoint wrote.

        # Open long-running readers, such as backups.
        self._readers = 0
        # LMDB's last commit when the latest copy began.
        self._copied_commit = -1

        # A rewrite may have renamed a copy to data.mdb without a sync of the folder,
        # even in an earlier process. The first checkpoint must sync the folder: if a
        # power cut brought the old file back, its journal would already be recycled.
        self._name_is_durable = False
        with suppress(OSError):
            remove_copies(self._file, self._disk)

        self._refusal = ""  # The damage that kept the file from being reopened, if any.
        # Only the first open checks all trees: clients would have to wait for a later
        # check.
        self._is_checked = False
        self._open_file()
        self._is_checked = True
        self._crash_report = CrashReport(self._file)
        self._crash_report.begin()

    def _open_file(self) -> None:
        """Open LMDB, and roll back a checkpoint that was not completed."""
        self._is_open = False
        try:
            self._check_and_open()
            try:
                # Roll back first: any commit, even one that creates a table, may
                # overwrite the pages of the last complete checkpoint.
                self._roll_back()
                pad_file(self._file, self._full_bytes)
                self._dbs = {name: self._env.open_db(name.encode()) for name in _NAMES}
            except Exception:
                self._env.close()
                raise
        except _NOT_OURS as exc:
            raise not_ours(self._file, str(exc)) from None
        except _DAMAGED as exc:
            raise damaged(self._file, str(exc)) from None
        except (lmdb.Error, OSError) as exc:
            cause = self._cause_of(exc)
            msg = f"cannot open {self._path}: {describe_error(cause)}"
            if isinstance(cause, OSError) and not lacks_memory(cause):
                msg += f"; {next_step(self._directory, cause)}"
            raise StoreError(msg) from None
        self._is_open = True

    def _cause_of(self, error: Exception) -> Exception:
        """Translate an LMDB error into an OSError, if its text names one.

        LMDB's errors have no errno, and it reports a partial write on a full disk as an
        I/O error.
        """
        if not isinstance(error, lmdb.Error):
            return error
        for code in (errno.EIO, errno.EACCES, errno.EROFS, *NO_SPACE):
            if os.strerror(code) in str(error):
                is_partial = (
                    code == errno.EIO and self._disk.free_bytes(self._file.parent) < MiB
                )
                cause = errno.ENOSPC if is_partial else code
                file = str(self._file) if code == errno.EACCES else None
                return OSError(cause, os.strerror(cause), file)
        return error

    def _check_and_open(self) -> None:
        _preallocate_lock(self._path)
        try:
            check_structure(self._file, _NAMES, whole=not self._is_checked)
        except Corrupt as damage:
            self._refusal = with_repair(str(damage), self._directory)
            raise
        self._refusal = ""
        if not exists(self._file):
            _create(self._file, self._disk)
        self._env = _open_environment(self._path)

    def _roll_back(self) -> None:
        """If a checkpoint was left incomplete, undo its commits by its save point."""
        state = self._stored_state()
        if state is not None and is_save_point(STATE, state):
            self._env.close()
            _unlink_lock_if_shared(self._path)
            roll_back(self._file, state)
            self._check_and_open()
            os.truncate(self._file, self._full_bytes)

    def _stored_state(self) -> bytes | None:
        """Read the state's record without a commit. Raises Corrupt."""
        self._env.reader_check()
        with self._env.begin() as txn, txn.cursor() as tables:
            if not tables.first():
                return None
            if not tables.set_key(STATE):  # The first table that felixresp creates.
                why = "it has no records of felixresp"
                raise not_ours(self._file, why)
        with self._env.begin(db=self._env.open_db(STATE, create=False)) as txn:
            return txn.get(STATE)

    def renew(self) -> None:
        """Reopen LMDB after a failed write, and truncate the space that it took.

        Must not be called during a read.
        """
        if self.is_deleted:
            return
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
        if self._readers or self.is_deleted:
            return
        with self._writing:
            self._env.close()
            self._open_file()

    @property
    def is_deleted(self) -> bool:
        """Whether the file may have been deleted or moved. LMDB must then stay open,
        because closing it would lose the data."""
        return not os.path.lexists(self._file)

    @property
    def has_readers(self) -> bool:
        return self._readers > 0

    def copy(self) -> Copy:
        """Begin a copy without free pages, while no checkpoint runs. Raises OSError."""
        self._copied_commit = self._env.info()["last_txnid"]
        return Copy(self._file, self._disk)

    def replace_by(self, copy: Copy) -> None:
        """Replace the database file by a complete copy. No reader may be open.

        Raises OSError or StoreError. Either the old or the new file is then in use.
        """
        if not self._is_open or self._env.info()["last_txnid"] != self._copied_commit:
            msg = "it has changed during the copy"
            raise StoreError(msg)

        with self._writing, freed_later(self._file):
            self._env.close()
            try:
                _unlink_lock_if_shared(self._path)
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
            if self.is_deleted:
                raise
            self.renew()
            return self._begin(buffers=buffers)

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
        pages: int = self._env.info()["last_pgno"] + 1
        page_bytes: int = self._env.stat()["psize"]
        return pages * page_bytes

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
        except lmdb.Error, StoreError:
            return self.size_bytes
        return sum(map(lmdb_space.used_bytes, tables.values()))

    @property
    def copied_bytes(self) -> int:
        """The most space that a checkpoint of deletions takes; 0 if unknown."""
        try:
            return lmdb_space.copied_bytes(self._statistics())
        except lmdb.Error, StoreError:
            return 0

    def sparse_bytes(self, data_bytes: int) -> int:
        """Estimate the unused space inside the pages of ``values``; 0 if unknown.

        ``data_bytes`` is the size of all data in memory, which includes these records.
        """
        try:
            return lmdb_space.sparse_bytes(self._statistics()["values"], data_bytes)
        except lmdb.Error, StoreError:
            return 0

    def _statistics(self) -> dict[str, Any]:
        with self._begin() as txn:
            return {name: txn.stat(db) for name, db in self._dbs.items()}

    def release_free_pages(self) -> bool:
        """Return the free pages' space to the file system, if it supports holes.

        Returns False if a reader may still need them.
        """
        with self._writing, suppress(lmdb.Error, OSError):
            if not self._is_open or lmdb_space.has_readers(self._env):
                return False
            # Sync first: the commit before the last still uses some of these pages, so
            # a crash that fell back to it would find holes in place of its records.
            self._env.sync(True)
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
        self._crash_report.end()

    @contextmanager
    def reporting_damage(self) -> Iterator[None]:
        """Raise a read's errors as StoreError, and damage as Corrupt with advice."""
        try:
            yield
        except Unreadable:  # The server drops that node, and needs no repair.
            raise
        except Corrupt as damage:
            advise_repair(damage, self._directory)
            raise
        except _DAMAGED as exc:
            raise self._damaged(str(exc)) from exc
        except lmdb.Error as exc:
            msg = f"cannot read {self._path}: {describe_error(exc)}"
            raise StoreError(msg) from exc

    def _damaged(self, why: str) -> Corrupt:
        return Corrupt(with_repair(str(damaged(self._file, why)), self._directory))

    def read_state(self) -> State | None:
        """Return the state, None if new. Raises StoreError for an unknown version."""
        with self.reporting_damage(), self._begin() as txn:
            data = txn.get(STATE, db=self._dbs["state"])
        if data is None:
            return None
        return records.decode_state(open_record(str(self._path), STATE, data))

    def read(self, stream: int, nodes: Iterable[Evictable], cache: NodeCache) -> None:
        """Load the nodes' payloads and indexes. Raises Unreadable."""
        with self.reporting_damage(), self._begin(buffers=True) as txn:
            place = str(self._path)
            payload_of = self._getter(txn, PAYLOADS)
            slice_of = self._getter(txn, SLICES)
            for node in nodes:
                key = records.node_key(stream, node.first)
                data = payload_of(key)
                if data is not None:
                    data = lmdb_chunks.join(data, slice_of)
                load_node(place, key, data, node, cache)

    def _getter(self, txn: lmdb.Transaction[Any], name: str) -> Callable[[bytes], Any]:
        """Return a function that fetches a record of the table, or None.

        It uses a cursor, which finds a key on its current page without a search from
        the tree's root.
        """
        return txn.cursor(self._dbs[name]).get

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
        with self.reporting_damage(), self._begin() as txn:
            reader = self._reader(txn)
            image.load(reader, keyspace)
            # Verify the list of garbage too: with a damaged key in it, a checkpoint
            # would delete a live value's records.
            for key, data in reader.fetch("garbage", b""):
                reader.verify(key, data)

    def read_groups(self, groups: Iterable[Group]) -> None:
        """Reload evicted groups. Raises Corrupt, StoreError."""
        with self.reporting_damage(), self._begin() as txn:
            image.read_groups(self._reader(txn), groups)

    def _reader(self, txn: lmdb.Transaction[bytes]) -> Reader:
        return Reader(partial(self._rows, txn), str(self._path))

    def _rows(self, txn: lmdb.Transaction[bytes], name: str, prefix: bytes) -> Rows:
        rows = self._rows_under(txn, name, prefix) if prefix else self._table(txn, name)
        return self._joined(txn, rows) if name == PAYLOADS else rows

    def _rows_under(
        self, txn: lmdb.Transaction[bytes], name: str, prefix: bytes
    ) -> Rows:
        with self.reporting_damage(), txn.cursor(self._dbs[name]) as cursor:
            if cursor.set_range(prefix):
                yield from takewhile(
                    lambda row: row[0].startswith(prefix), cursor.iternext()
                )

    def _table(self, txn: lmdb.Transaction[bytes], name: str) -> Rows:
        """Yield all rows, and raise Corrupt unless they are as many as LMDB counts."""
        with self.reporting_damage(), txn.cursor(self._dbs[name]) as cursor:
            found, expected = 0, txn.stat(self._dbs[name])["entries"]
            for row in cursor.iternext():
                found += 1
                yield row
        if found != expected:
            why = f"the table {name!r} has {found} records instead of {expected}"
            raise self._damaged(why)

    def _joined(self, txn: lmdb.Transaction[bytes], payloads: Rows) -> Rows:
        with self.reporting_damage():
            slice_of = self._getter(txn, SLICES)
            for key, data in payloads:
                yield key, lmdb_chunks.join(data, slice_of)

    # --- writing

    def write(
        self,
        state: State,
        values: Iterable[ValueSnapshot],
        dropped: Iterable[tuple[int, bool]],
        pause: Pause,
    ) -> bool:
        """Write a checkpoint; ``dropped`` has (number, has parts) pairs.

        Returns True if garbage remains for the next one. Raises WriteFailed.
        """
        with self._writer(pause) as rows:
            image.write(rows, values, dropped)
            garbage_remains = rows.sweep()
            # The state comes last, because it overwrites the save point, which undoes
            # an incomplete checkpoint after a crash. If the state were committed before
            # other records, a partial checkpoint could count as complete.
            rows.put("state", STATE, records.encode_state(state))
        self.written_bytes = rows.put_bytes
        return garbage_remains

    def fill(self, reader: Reader) -> None:
        """Copy another database's records into this empty one. Raises WriteFailed."""
        with self._writer(lambda: False) as rows:
            image.copy(reader, rows)

    def clear(self) -> None:
        """Delete all records but the state. Raises WriteFailed."""
        with self._writer(lambda: False) as rows:
            rows.clear()

    @contextmanager
    def _writer(self, pause: Pause) -> Iterator[RowWriter]:
        """Write all of the block's records, or none. Raises WriteFailed."""
        if self._refusal:
            raise WriteFailed(self._refusal)
        try:
            is_in_place = exists(self._file, follow_symlinks=False)
        except OSError as error:
            raise WriteFailed(str(unusable(self._directory, error))) from None
        if not is_in_place:
            msg = (
                f"{self._file} was deleted or moved; put it back, or save the data with"
                " felixresp copy before this server stops"
            )
            raise WriteFailed(msg)

        try:
            with self._writing:
                if not self._name_is_durable:
                    self._disk.sync_directory(self._file.parent)
                    self._name_is_durable = True
                rows = RowWriter(
                    self._env, self._dbs, self._file, pause, self.garbage_bytes
                )
                with closing(rows):
                    yield rows
                    rows.commit()
        except Exception as exc:
            why = describe_error(self._cause_of(exc))
            failure = WriteFailed(f"cannot write {self._file}: {why}")
            # py-lmdb reports some damage as the cause of a SystemError.
            cause = exc.__cause__ if isinstance(exc, SystemError) else exc
            if isinstance(cause, _DAMAGED):
                failure = WriteFailed(str(self._damaged(str(cause))))
                failure.next_step = ""
            elif lacks_memory(exc):
                failure.next_step = ""
            else:  # Under a quota, a partial write still looks like an I/O error.
                failure.lacks_space = isinstance(exc, (lmdb.Error, OSError))
            raise failure from exc

        with suppress(lmdb.Error, OSError):
            if self.is_tight:
                with self._writing:
                    self._reuse_freed_pages()
            pad_file(self._file, self._full_bytes)
