"""The backup file format: the stored users, and the records of one checkpoint, byte for
byte.

A header is followed by items that each begin with a tag byte. The records of a table
are contiguous, in the database's order, and keep their own checksums. The end item has
the number of records and the crc32 of everything before it; a file without it is
incomplete. Damaged payloads are left out: see missing_payloads.py.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from struct import Struct
from typing import BinaryIO, NamedTuple
from zlib import crc32

from felixresp.log import log_line
from felixresp.storage.base import Corrupt, SharedSettings, StoreError
from felixresp.storage.checkpoint.image import (
    NAMES,
    Reader,
    Rows,
    open_for_copy,
    open_record,
    refuse_unknown_tables,
)
from felixresp.storage.checkpoint.missing_payloads import (
    MissingPayload,
    PayloadInventory,
)
from felixresp.storage.formats import records
from felixresp.storage.formats.frames import refuse_unknown

VERSION = 3
# A backup without users keeps version 2, so that the last release's tools can read it.
# Version 1 has fewer tables.
_VERSION_WITHOUT_USERS = 2
_USERS_TABLE = "users"  # A checkpoint has no such table.
_MAGIC = b"felixbak"
_HEAD = Struct("<8sB")  # Magic, version.
_TABLE = Struct("<BB")  # Tag, length of the table name that follows.
_RECORD = Struct("<BIQ")  # Tag, lengths of the key and value that follow.
_END = Struct("<BQI")  # Tag, number of records, crc32.
# A user's record has this head, then ``started`` and ``value``.
_USER = Struct("<BI")  # Record version, length of ``started``.
_IS_TABLE, _IS_RECORD, _IS_END = 1, 2, 3
_READ_BYTES = 2**20

# Building a chunk blocks clients, so it holds a few small records or one large one.
_CHUNK_BYTES = 128 * 1024
_CHUNK_RECORDS = 250


UserRows = Mapping[bytes, SharedSettings]


class ChunkWriter:
    """Makes the chunks of a backup file from the tables, in the order of NAMES."""

    def __init__(self, place: str, users: UserRows = frozendict()) -> None:
        self._place = place
        self._users = users
        version = VERSION if users else _VERSION_WITHOUT_USERS
        self._chunk = bytearray(_HEAD.pack(_MAGIC, version))
        self._table = ""
        self._check = self._count = self._skipped = 0

    def add(self, table: str, rows: Rows) -> Iterator[bytes | None]:
        """Add a table's next raw rows, and yield the chunks that they fill, or None to
        let other clients run. Raises Corrupt."""
        chunk = self._chunk
        if table != self._table:
            self._table = table
            chunk += _TABLE.pack(_IS_TABLE, len(table)) + table.encode()

        for key, data in rows:
            if open_for_copy(self._place, table, key, data) is None:
                self._skipped += 1
                if self._skipped % _CHUNK_RECORDS == 0:
                    yield None
                continue

            chunk += _RECORD.pack(_IS_RECORD, len(key), len(data))
            chunk += key
            chunk += data
            self._count += 1
            if len(chunk) >= _CHUNK_BYTES or self._count % _CHUNK_RECORDS == 0:
                self._check = crc32(chunk, self._check)
                yield bytes(chunk)
                chunk.clear()

    def end(self) -> Iterator[bytes | None]:
        """Yield the last chunks, which have the users."""
        if self._users:
            yield from self.add(_USERS_TABLE, map(_encode_user, self._users.items()))

        if self._skipped:
            log_line(
                f"{self._place}: a backup leaves out {self._skipped} damaged records",
                "error",
            )
        check = crc32(self._chunk, self._check)
        yield bytes(self._chunk) + _END.pack(_IS_END, self._count, check)


def _encode_user(row: tuple[bytes, SharedSettings]) -> tuple[bytes, bytes]:
    name, (started, value) = row
    head = _USER.pack(records.RECORD_VERSION, len(started))
    return name, records.seal(name, head + started + value)


def _decode_user(record: bytes) -> SharedSettings:
    _, started_bytes = _USER.unpack_from(record)
    value_at = _USER.size + started_bytes
    return SharedSettings(record[_USER.size : value_at], record[value_at:])


def write_chunks(
    reader: Reader, users: UserRows = frozendict()
) -> Iterator[bytes | None]:
    """Yield the backup file in chunks."""
    writer = ChunkWriter(reader.place, users)
    for name in NAMES:
        yield from writer.add(name, reader.fetch(name, b""))
    yield from writer.end()


class ChunkReader:
    """Notes the payloads of a backup while it streams by, to tell which are missing.
    The stream cannot be read a second time."""

    def __init__(self) -> None:
        self.inventory = PayloadInventory()
        self._table = ""
        self._start = _HEAD.size

    def add(self, chunk: bytes) -> None:
        """Read the next chunk of a ChunkWriter, which has whole items."""
        at, self._start = self._start, 0
        while at < len(chunk) and chunk[at] in (_IS_TABLE, _IS_RECORD):
            if chunk[at] == _IS_TABLE:
                name_at = at + _TABLE.size
                at = name_at + _TABLE.unpack_from(chunk, at)[1]
                self._table = chunk[name_at:at].decode("latin-1")
                continue

            _, key_bytes, data_bytes = _RECORD.unpack_from(chunk, at)
            data_at = at + _RECORD.size + key_bytes
            key, at = chunk[at + _RECORD.size : data_at], data_at + data_bytes
            # Skip records of an unknown version: the server may be of a later release.
            if records.is_known(chunk[data_at]):
                record = chunk[data_at : at - records.CHECK_BYTES]
                self.inventory.add(self._table, key, record)


class _Record(NamedTuple):
    table: str
    key: bytes
    data: bytes


@contextmanager
def _open_backup(path: Path) -> Iterator[BinaryIO]:
    """Yield the file, positioned after its header. Raises StoreError."""
    try:
        with path.open("rb") as file:
            if not file.seekable():
                msg = f"{path} is a pipe: save the backup to a file, and name that"
                raise StoreError(msg)
            head = file.read(_HEAD.size)
            if len(head) < _HEAD.size or not head.startswith(_MAGIC):
                msg = f"{path} is no backup of felixresp"
                raise StoreError(msg)
            refuse_unknown(head[-1], VERSION, str(path))
            yield file
    except OSError as error:
        msg = f"cannot read {path}: {error.strerror}"
        raise StoreError(msg) from None


def check_head(path: Path) -> None:
    """Raise StoreError unless the file begins as a backup does."""
    with _open_backup(path):
        pass


class BackupFile:
    """A verified backup. Raises StoreError if unreadable, foreign or damaged."""

    def __init__(
        self, path: Path, on_read: Callable[[int], None] = lambda _: None
    ) -> None:
        """``on_read`` gets the size of each record that is verified."""
        self._path = path
        self._table_offsets: dict[str, int] = {}  # File offset of each table.
        self.next_number = 0  # The lowest number that no record uses.
        self.missing: list[MissingPayload] = []
        with _open_backup(path) as file:
            self._check(file, on_read)

    def reader(self) -> Reader:
        """Return a reader of all records, like a database's."""
        return Reader(self._rows, str(self._path))

    def users(self) -> UserRows:
        """Return the rows of the stored users. Raises LaterRelease."""
        reader = self.reader()
        with reader.decoding():
            return {name: _decode_user(row) for name, row in reader.rows(_USERS_TABLE)}

    def _rows(self, name: str, prefix: bytes) -> Rows:
        with self._path.open("rb") as file:
            if (start := self._table_offsets.get(name)) is None:
                return
            file.seek(start)
            for record in self._records(file, name):
                if record.table != name:
                    return
                if record.key.startswith(prefix):
                    yield record.key, record.data

    def _check(self, file: BinaryIO, on_read: Callable[[int], None]) -> None:
        """Verify the whole file, and note its tables and missing payloads."""
        count, inventory, tables = 0, PayloadInventory(), set()
        for record in self._records(file, ""):
            count += 1
            on_read(len(record.data))
            tables.add(record.table)
            if record.table == "state":
                location = str(self._path)
                state = open_record(location, record.key, record.data)
                self.next_number = records.decode_state(state).next_number
            inventory.add(record.table, record.key, record.data[: -records.CHECK_BYTES])

        end_at = file.tell() - _END.size
        file.seek(end_at)
        _, counted, check = _END.unpack(file.read(_END.size))
        if (counted, check) != (count, _crc_until(file, end_at)):
            raise self._damaged(end_at)
        if file.read(1):
            raise self._damaged(end_at + _END.size)

        refuse_unknown_tables(str(self._path), tables - {_USERS_TABLE})
        self.missing = inventory.missing()

    def _records(self, file: BinaryIO, table: str) -> Iterator[_Record]:
        """Yield the records from the current offset; stop just after the end item."""
        size = os.fstat(file.fileno()).st_size
        while True:
            at = file.tell()
            tag = file.read(1)
            file.seek(at)
            if tag == bytes((_IS_TABLE,)):
                _, length = self._read(file, _TABLE, at)
                table = file.read(length).decode("latin-1")
                self._table_offsets.setdefault(table, file.tell())
            elif tag == bytes((_IS_RECORD,)):
                _, key_bytes, data_bytes = self._read(file, _RECORD, at)
                if key_bytes + data_bytes > size - file.tell():
                    raise self._damaged(at)
                key, data = file.read(key_bytes), file.read(data_bytes)
                if not records.checksum_ok(key, data):
                    raise self._damaged(at)
                yield _Record(table, key, data)
            elif tag == bytes((_IS_END,)):
                self._read(file, _END, at)
                return
            else:
                raise self._damaged(at)

    def _read(self, file: BinaryIO, layout: Struct, at: int) -> tuple[int, ...]:
        data = file.read(layout.size)
        if len(data) < layout.size:
            raise self._damaged(at)
        return layout.unpack(data)

    def _damaged(self, at: int) -> Corrupt:
        problem = "cut off" if at >= self._path.stat().st_size else "damaged"
        return Corrupt(f"{self._path} is {problem} at offset {at}: use another backup")


def _crc_until(file: BinaryIO, end: int) -> int:
    """Return the crc32 of the bytes before ``end``, and seek past the end item."""
    file.seek(0)
    check = 0
    while end:
        data = file.read(min(end, _READ_BYTES))
        check = crc32(data, check)
        end -= len(data)
    file.seek(_END.size, os.SEEK_CUR)
    return check
