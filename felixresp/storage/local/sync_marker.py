"""How far the journal reached the disk, noted beside it.

After a crash a journal may end in a write that did not finish, and an end that was
cut off looks the same. The note tells them apart: it is written when a sync has
returned, so every frame before it was durable, and a journal that ends sooner has lost
some.

No reply waits for the note, and it is not synced. After a kill it may lack the last
commit, after a power cut it may be an older one, or none. Then less is noticed; it
never says more than what was durable.
"""

from __future__ import annotations

import os
from pathlib import Path
from struct import Struct
from typing import Final
from zlib import crc32

from felixresp.storage.base import Corrupt
from felixresp.storage.formats.frames import (
    BLOCK_BYTES,
    Position,
    segment_numbers,
    segment_path,
)
from felixresp.storage.local.disk import Disk

_NAME: Final = "reached"
# The file that the database goes on with may be missing because of the database.
OR_THE_DATABASE: Final = " (or lmdb/data.mdb is an older one, or another's)"
_MAGIC: Final = b"felixend"
# The fields are the magic, frame, segment and offset; the crc32 of these follows.
_NOTE: Final = Struct("<8sQQQ")
_CHECK_BYTES: Final = 4
# Compiled code looks up other names in a dict each time.
_pack_note: Final = _NOTE.pack
_crc32: Final = crc32


class SyncMarker:
    """The note of a running store. Raises OSError when it cannot be made."""

    def __init__(self, directory: Path, disk: Disk, position: Position) -> None:
        self._disk = disk
        self._file = os.open(directory / _NAME, os.O_RDWR | os.O_CREAT, 0o644)
        try:
            disk.write(self._file, _encode(position), 0)
            disk.sync(self._file)
            disk.sync_directory(directory)
        except Exception:
            self.close()
            raise

    def note(self, position: Position) -> None:
        """Every frame before ``position`` is durable, with this note or without."""
        try:  # noqa: SIM105 - it is done for every commit, and suppress() takes long
            self._disk.pwrite(self._file, _encode(position), 0)
        except OSError:
            pass

    def close(self) -> None:
        os.close(self._file)


def read_sync_marker(directory: Path) -> Position | None:
    """None where there is no note, as releases without it leave, or half of one."""
    try:
        data = (directory / _NAME).read_bytes()
    except FileNotFoundError:
        return None
    if len(data) != _NOTE.size + _CHECK_BYTES:
        return None
    magic, *numbers = _NOTE.unpack_from(data)
    position = Position(*numbers)
    return position if magic == _MAGIC and data == _encode(position) else None


def refuse_lost_end(directory: Path, end: Position) -> None:
    """Raises Corrupt when the journal, which ends at ``end``, once went on."""
    reached = read_sync_marker(directory)
    if reached is None or reached.seq <= end.seq:
        return
    numbers = range(end.segment, reached.segment + 1)
    missing = first_missing(directory, numbers)
    if missing is not None:
        what = f"{missing} is missing{OR_THE_DATABASE}"
    else:
        path = segment_path(directory, end.segment)
        what = f"{path} is cut off or damaged at offset {end.offset}"
    msg = (
        f"{what}, and with it the last changes, frames {end.seq} to {reached.seq - 1}:"
        " put the file back or restore a backup; to start without these changes,"
        f" remove {directory / _NAME}"
    )
    raise Corrupt(msg)


def refuse_lost_database(directory: Path, database: Path) -> None:
    """Raises Corrupt when there was a checkpoint; ``database`` has none.

    A very first start that was cut short leaves no note, and of segments only headers.
    """
    paths = [segment_path(directory, number) for number in segment_numbers(directory)]
    if read_sync_marker(directory) is None and all(
        path.stat().st_size <= BLOCK_BYTES for path in paths
    ):
        return
    msg = (
        f"{database} is missing or empty, and {directory} was in use: put the file back"
        " or restore a backup; to start empty, pass another --dir"
    )
    raise Corrupt(msg)


def first_missing(directory: Path, numbers: range) -> Path | None:
    """The first of these segments that is not there."""
    there = set(segment_numbers(directory))
    for number in numbers:
        if number not in there:
            return segment_path(directory, number)
    return None


def _encode(position: Position) -> bytes:
    seq, segment, offset = position
    note = _pack_note(_MAGIC, seq, segment, offset)
    return note + _crc32(note).to_bytes(_CHECK_BYTES, "little")
