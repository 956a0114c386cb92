"""The sync marker: a file that records how far the journal was fsynced.

After a crash the journal may end in a torn write, and a truncated journal looks the
same. The marker tells them apart. It is written after an fsync returns, so every frame
before it was durable, and a journal that ends earlier has lost data.

No reply waits for the marker, and it is not synced itself. After a kill it may lack the
last commit; after a power loss it may be older, or missing. It then detects less, but
never claims more than was durable.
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
from felixresp.system.private_files import open_private

_NAME: Final = "reached"
# The segment that the database points to may be missing because the database is wrong.
OR_THE_DATABASE: Final = " (or lmdb/data.mdb is an older one, or another's)"
_MAGIC: Final = b"felixend"
# Fields: magic, frame, segment and offset; the crc32 of these follows.
_MARKER: Final = Struct("<8sQQQ")
_CHECK_BYTES: Final = 4
# Bound once: mypyc would look these up on every call.
_pack_marker: Final = _MARKER.pack
_crc32: Final = crc32


class SyncMarker:
    """The marker of a running store. Raises OSError if it cannot be created."""

    def __init__(self, directory: Path, disk: Disk, position: Position) -> None:
        self._disk = disk
        self._file = open_private(directory / _NAME, os.O_RDWR | os.O_CREAT)
        try:
            disk.write(self._file, _encode(*position), 0)
            disk.sync(self._file)
            disk.sync_directory(directory)
        except Exception:
            self.close()
            raise

    def note(self, seq: int, segment: int, offset: int) -> None:
        """Record that all frames before this position are durable. Best effort."""
        try:  # noqa: SIM105 - runs for every commit, and suppress() is slow
            self._disk.pwrite(self._file, _encode(seq, segment, offset), 0)
        except OSError:
            pass

    def close(self) -> None:
        os.close(self._file)


def read_sync_marker(directory: Path) -> Position | None:
    """Return the marker; None if it is torn or missing, as with older releases."""
    try:
        data = (directory / _NAME).read_bytes()
    except FileNotFoundError:
        return None
    if len(data) != _MARKER.size + _CHECK_BYTES:
        return None
    magic, *numbers = _MARKER.unpack_from(data)
    position = Position(*numbers)
    return position if magic == _MAGIC and data == _encode(*position) else None


def refuse_lost_end(directory: Path, end: Position) -> None:
    """Raise Corrupt if the marker shows that the journal once went past ``end``."""
    marker = read_sync_marker(directory)
    if marker is None or marker.seq <= end.seq:
        return

    numbers = range(end.segment, marker.segment + 1)
    missing = first_missing(directory, numbers)
    if missing is not None:
        what = f"{missing} is missing{OR_THE_DATABASE}"
    else:
        path = segment_path(directory, end.segment)
        what = f"{path} is cut off or damaged at offset {end.offset}"

    msg = (
        f"{what}, and with it the last changes, frames {end.seq} to {marker.seq - 1}:"
        " put the file back or restore a backup; to start without these changes,"
        f" remove {directory / _NAME}"
    )
    raise Corrupt(msg)


def refuse_lost_database(directory: Path, database: Path) -> None:
    """Raise Corrupt if the directory was in use, given an empty ``database``.

    An interrupted first start leaves no marker, and only segment headers.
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
    """Return the path of the first of these segments that is missing."""
    present = set(segment_numbers(directory))
    for number in numbers:
        if number not in present:
            return segment_path(directory, number)
    return None


def _encode(seq: int, segment: int, offset: int) -> bytes:
    fields = _pack_marker(_MAGIC, seq, segment, offset)
    return fields + _crc32(fields).to_bytes(_CHECK_BYTES, "little")
