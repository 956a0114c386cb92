"""A backup: the records of one checkpoint in a file, byte for byte.

A head, then marks: each begins with a byte that says what follows. The records of a
part stand together, as they are in the database, with their own checksums. The last
mark has their number and the crc32 of all that is before it. A file without it is not
whole.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from struct import Struct
from typing import BinaryIO, NamedTuple
from zlib import crc32

from felixresp.storage.base import Corrupt, StoreError
from felixresp.storage.checkpoint.image import NAMES, Reader, Rows, open_record
from felixresp.storage.formats import records
from felixresp.storage.formats.frames import refuse_unknown

VERSION = 1
_MAGIC = b"felixbak"
_HEAD = Struct("<8sB")  # It has magic and version.
_PART = Struct("<BB")  # The mark, and the length of the part's name, which follows.
_RECORD = Struct("<BIQ")  # The mark, and the lengths of key and value, which follow.
_END = Struct("<BQI")  # The mark, the number of records, and the crc32.
_IS_PART, _IS_RECORD, _IS_END = 1, 2, 3
_READ_BYTES = 2**20

# Clients wait while a piece is made: of small records it has few, of large ones one.
_PIECE_BYTES = 128 * 1024
_PIECE_RECORDS = 250


def write_pieces(reader: Reader) -> Iterator[bytes]:
    """The file, bit by bit."""
    piece = bytearray(_HEAD.pack(_MAGIC, VERSION))
    check = count = here = 0
    for name in NAMES:
        piece += _PART.pack(_IS_PART, len(name)) + name.encode()
        for key, data in reader.rows(name):
            piece += _RECORD.pack(_IS_RECORD, len(key), len(data) + records.CHECK_BYTES)
            piece += key
            piece += records.seal(key, data)
            count += 1
            here += 1
            if len(piece) >= _PIECE_BYTES or here == _PIECE_RECORDS:
                check = crc32(piece, check)
                yield bytes(piece)
                piece.clear()
                here = 0
    check = crc32(piece, check)
    yield bytes(piece) + _END.pack(_IS_END, count, check)


class _Record(NamedTuple):
    part: str
    key: bytes
    data: bytes


class BackupFile:
    """Raises StoreError where it cannot be read, is none, or is damaged."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._parts: dict[str, int] = {}  # Each begins there.
        self.next_number = 0  # It is the lowest that no record has.
        try:
            with path.open("rb") as file:
                if not file.seekable():
                    msg = f"{path} is a pipe: save the backup to a file, and name that"
                    raise StoreError(msg)
                self._check(file)
        except OSError as error:
            msg = f"cannot read {path}: {error.strerror}"
            raise StoreError(msg) from None

    def reader(self) -> Reader:
        """All records, as a database gives them."""
        return Reader(self._rows, str(self._path))

    def _rows(self, name: str, prefix: bytes) -> Rows:
        with self._path.open("rb") as file:
            if (start := self._parts.get(name)) is None:
                return
            file.seek(start)
            for record in self._records(file, name):
                if record.part != name:
                    return
                if record.key.startswith(prefix):
                    yield record.key, record.data

    def _check(self, file: BinaryIO) -> None:
        head = file.read(_HEAD.size)
        if len(head) < _HEAD.size or not head.startswith(_MAGIC):
            msg = f"{self._path} is no backup of felixresp"
            raise StoreError(msg)
        refuse_unknown(head[-1], VERSION, str(self._path))
        count = 0
        for record in self._records(file, ""):
            count += 1
            if record.part == "state":
                place = str(self._path)
                state = open_record(place, record.key, record.data)
                self.next_number = records.decode_state(state).next_number
        end_at = file.tell() - _END.size
        file.seek(end_at)
        _, counted, check = _END.unpack(file.read(_END.size))
        if (counted, check) != (count, _check_of(file, end_at)):
            raise self._damaged(end_at)
        if file.read(1):
            raise self._damaged(end_at + _END.size)

    def _records(self, file: BinaryIO, part: str) -> Iterator[_Record]:
        """From there to the end mark, behind which it stops."""
        size = os.fstat(file.fileno()).st_size
        while True:
            at = file.tell()
            mark = file.read(1)
            file.seek(at)
            if mark == bytes((_IS_PART,)):
                _, length = self._read(file, _PART, at)
                part = file.read(length).decode("latin-1")
                self._parts.setdefault(part, file.tell())
            elif mark == bytes((_IS_RECORD,)):
                _, key_bytes, data_bytes = self._read(file, _RECORD, at)
                if key_bytes + data_bytes > size - file.tell():
                    raise self._damaged(at)
                key, data = file.read(key_bytes), file.read(data_bytes)
                if not records.is_sound(key, data):
                    raise self._damaged(at)
                yield _Record(part, key, data)
            elif mark == bytes((_IS_END,)):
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
        cut = "cut off" if at >= self._path.stat().st_size else "damaged"
        return Corrupt(f"{self._path} is {cut} at offset {at}: use another backup")


def _check_of(file: BinaryIO, end: int) -> int:
    """The crc32 of all before ``end``; the file stands behind the end mark again."""
    file.seek(0)
    check = 0
    while end:
        data = file.read(min(end, _READ_BYTES))
        check = crc32(data, check)
        end -= len(data)
    file.seek(_END.size, os.SEEK_CUR)
    return check
