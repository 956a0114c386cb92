"""The checkpoint on disk: its records in one LMDB environment.

Nothing else imports lmdb. A checkpoint is one write transaction, made on a
thread of its own; it sees only what no command changes any more. Reading uses
short transactions, so pages of old versions are free again soon.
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
from felixresp.engine.groups.group import Group
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.cache import NodeCache
from felixresp.engine.streams.nodes import Node
from felixresp.storage.base import Corrupt, StoreError
from felixresp.storage.checkpoint import image
from felixresp.storage.checkpoint.image import Reader, Rows, WriteFailed, open_record
from felixresp.storage.formats import records
from felixresp.storage.formats.records import State, ValueSnapshot
from felixresp.storage.local import lmdb_chunks
from felixresp.storage.local.disk import is_full
from felixresp.storage.local.lmdb_truncation import fill_up, refuse_cut_off

_FOLDER = "lmdb"
_MAP_BYTES = 2**40  # This is the most: the file grows with what is written.
_MAP_BYTES_MIN = 64 * MiB
_LOCK_BYTES = 8192  # It is so large with LMDB's usual number of readers.
_NO_START = "free some space, or pass another --dir"
_BATCH = 64  # A pause follows this many records.
_GARBAGE_MAX = 20_000  # One checkpoint sweeps away this many records at most.
_STATE = b"state"
_PAYLOADS, _SLICES = "payloads", "slices"  # A payload may go on in slices.
_NAMES = (*image.NAMES, _SLICES)

# What LMDB says of a file that is not its own, is damaged, or holds other records.
_NOT_OURS = (
    lmdb.InvalidError,
    lmdb.VersionMismatchError,
    lmdb.CorruptedError,
    lmdb.IncompatibleError,
)

# What it says when it meets a page that cannot be right.
_DAMAGED = (lmdb.CorruptedError, lmdb.PageNotFoundError, lmdb.BadTxnError)

Pause = Callable[[], None]


def database_path(directory: Path) -> Path:
    return directory / _FOLDER / "data.mdb"


def _take_room_for_lock(folder: Path) -> None:
    """LMDB maps this file, and the system ends a process that writes to a mapped page
    for which the disk has no room. Raises OSError."""
    folder.mkdir(exist_ok=True)
    file = os.open(folder / "lock.mdb", os.O_RDWR | os.O_CREAT, 0o644)
    try:
        os.posix_fallocate(file, 0, _LOCK_BYTES)
    except OSError as error:
        if is_full(error):  # Some file systems cannot take room ahead.
            raise
    finally:
        os.close(file)


def _open_environment(folder: Path) -> lmdb.Environment:
    """With as much address space as can be had, of which half is left for the rest."""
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
    """Raises StoreError when it cannot be opened."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / _FOLDER
        self._file = database_path(directory)
        self._writing = Lock()
        self.is_tight = False  # The next checkpoint needs what this one frees.
        # So many read all records, as a backup does: that takes long.
        self._readers = 0
        self._open_file()

    def _open_file(self) -> None:
        self._is_open = False
        try:
            _take_room_for_lock(self._path)
            self._env = _open_environment(self._path)
        except _NOT_OURS as exc:
            raise self._not_ours(str(exc)) from None
        except (lmdb.Error, OSError) as exc:
            msg = f"cannot open {self._path}: {exc}; {_NO_START}"
            raise StoreError(msg) from None
        try:
            self._dbs = self._open_databases()
        except _NOT_OURS as exc:
            self.close()
            raise self._not_ours(str(exc)) from None
        except (lmdb.Error, OSError) as exc:
            self.close()
            msg = f"cannot open {self._path}: {exc}; {_NO_START}"
            raise StoreError(msg) from None
        except StoreError:
            self.close()
            raise
        self._is_open = True

    def renew(self) -> None:
        """After a failed write: LMDB may want to be opened anew, and the room that the
        file took for nothing is given back. Not while anything is read."""
        with self._writing:  # The thread that failed may still tidy up.
            self._env.close()
            self._open_file()
            with suppress(lmdb.Error, OSError):
                self._env.sync(True)  # LMDB undid the write, but did not sync that.
                os.truncate(self._file, self._whole_bytes)
                self._hand_on()

    def reopen(self) -> None:
        """LMDB keeps the memory of all pages that it wrote or read until it is closed.
        Whoever reads all records goes on, and nothing is done. Raises StoreError."""
        if self._readers:
            return
        with self._writing:
            self._env.close()
            self._open_file()

    def _hand_on(self) -> None:
        """What a transaction freed can be used from the next but one on: this is the
        next one, and changes nothing."""
        with self._env.begin(write=True, db=self._dbs["state"]) as txn:
            if (state := txn.get(_STATE)) is not None:
                txn.put(_STATE, state)

    def _begin(self, *, buffers: bool = False) -> lmdb.Transaction[Any]:
        """To read, also after a write failed and before renew() was called, or where
        reopen() failed. Raises StoreError."""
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
        refuse_cut_off(self._file, self._whole_bytes, len(_NAMES))
        with self._env.begin() as txn, txn.cursor() as cursor:
            # The first database that is made here is the one of the state.
            strange = cursor.first() and not cursor.set_key(_STATE)
        if strange:
            why = "it has no records of felixresp"
            raise self._not_ours(why)
        fill_up(self._file, self._whole_bytes)
        return {name: self._env.open_db(name.encode()) for name in _NAMES}

    def _not_ours(self, why: str) -> Corrupt:
        msg = (
            f"{self._file} is damaged or another program's ({why}): restore a backup,"
            " or pass another --dir"
        )
        return Corrupt(msg)

    def describe_limit(self) -> str:
        """A line for the operator, where the file cannot grow as usual."""
        map_bytes = self._env.info()["map_size"]
        if map_bytes >= _MAP_BYTES:
            return ""
        return (
            f"{self._file} can grow to {map_bytes // MiB} MiB only, because the system"
            " limits the address space of this process (ulimit -v)"
        )

    @property
    def _whole_bytes(self) -> int:
        """The file's size, with free pages at its end that LMDB did not write."""
        size_bytes: int = (self._env.info()["last_pgno"] + 1) * self._env.stat()[
            "psize"
        ]
        return size_bytes

    @property
    def size_bytes(self) -> int:
        return self._whole_bytes

    @property
    def free_bytes(self) -> int:
        """What the file has on the disk and does not use; 0 where nobody can tell."""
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
        """None in a new database. Raises StoreError for an unknown version."""
        with self._begin() as txn:
            data = txn.get(_STATE, db=self._dbs["state"])
        if data is None:
            return None
        return records.decode_state(open_record(str(self._path), _STATE, data))

    def read(self, stream: int, nodes: Iterable[Node], cache: NodeCache) -> None:
        """Bring the nodes' payloads and indexes into memory. Raises Unreadable."""
        try:
            with self._begin(buffers=True) as txn:
                db = self._dbs[_PAYLOADS]  # It is another one once LMDB was reopened.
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
        """It gives a slice; b"" where there is none."""
        db = self._dbs[_SLICES]
        return lambda key: txn.get(key, b"", db)

    # --- loading all that is always in memory

    @contextmanager
    def reader(self) -> Iterator[Reader]:
        """All records, as they are now."""
        txn = self._begin()
        self._readers += 1
        try:
            yield self._reader(txn)
        finally:
            self._readers -= 1
            txn.abort()  # In lmdb 1.4, `with` raises if the file was closed meanwhile.

    def load(self, keyspace: Keyspace) -> None:
        """Raises Corrupt, or StoreError for an unknown version."""
        try:
            with self._begin() as txn:
                image.load(self._reader(txn), keyspace)
        except lmdb.Error as exc:
            msg = f"cannot read {self._path}: {exc}: restore a backup"
            raise StoreError(msg) from exc

    def read_groups(self, groups: Iterable[Group]) -> None:
        """Fill groups that left memory. Raises Corrupt, StoreError."""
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
        """One checkpoint; ``dropped`` are numbers, and whether of a stream.

        True when garbage is left for the next one. Raises WriteFailed.
        """
        with self._writer(pause) as rows:
            image.write(rows, values, dropped)
            left = rows.sweep()
            rows.put("state", _STATE, records.encode_state(state))
        return left

    def fill(self, reader: Reader) -> None:
        """Take the records of another database, while this one has none. Raises
        WriteFailed."""
        with self._writer(lambda: None) as rows:
            image.copy(reader, rows)

    @contextmanager
    def _writer(self, pause: Pause) -> Iterator[_Rows]:
        """Of one transaction. Raises WriteFailed."""
        try:
            with self._writing, self._env.begin(write=True) as txn:
                rows = _Rows(txn, self._dbs, self._env.stat()["psize"], pause)
                yield rows
        except Exception as exc:  # Memory may be short too.
            msg = f"cannot write {self._file}: {str(exc) or repr(exc)}"
            failure = WriteFailed(msg)
            if isinstance(exc, _DAMAGED):
                failure.next_step = "restore a backup"
            raise failure from exc
        with suppress(lmdb.Error, OSError):
            if self.is_tight:
                with self._writing:
                    self._hand_on()
            fill_up(self._file, self._whole_bytes)


class _Rows:
    """Puts and deletes of one transaction, with pauses between."""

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
        self._cutter = lmdb_chunks.Cutter(page_bytes, number)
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
            data, rest = self._cutter.cut(key, data)
            if rest:
                self._slices.putmulti(rest, append=True)
        cursor = self._cursors[_PAYLOADS]
        if not cursor.put(key, data, overwrite=False):  # What stands there may go on.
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
        """Everything under this stream or group is to be deleted by and by."""
        self.put("garbage", prefix, bytes((records.RECORD_VERSION,)))

    def sweep(self) -> bool:
        """Delete a slice of the garbage; True when there is more."""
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

    def _sweep_one(self, name: str, prefix: bytes, most: int) -> int:
        gone = 0
        with self._txn.cursor(self._dbs[name]) as cursor:
            found = cursor.set_range(prefix)
            while found and gone < most and bytes(cursor.key()).startswith(prefix):
                if name == _PAYLOADS:
                    self._delete_slices(*cursor.item())
                cursor.delete()
                gone += 1
                self._count()
                # The delete moved the cursor on; at the end its key is empty.
                found = bool(cursor.key())
        return gone

    def _count(self) -> None:
        self._changes += 1
        if self._changes % _BATCH == 0:
            self._pause()
