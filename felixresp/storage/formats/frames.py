"""Segments and frames: the journal's bytes.

A segment starts with a block that names its version, number and random salt.
Frames follow, each on a block boundary. A frame's checksum covers the salt, so
what an earlier life of the file left behind is never taken for a frame.
"""

from __future__ import annotations

import os
import re
from mmap import mmap
from pathlib import Path
from struct import Struct
from typing import Final, NamedTuple
from zlib import crc32

from felixresp.storage.base import Corrupt, StoreError

SEGMENT_VERSION = 1
FRAME_VERSION = 3  # It covers the form of the changes too, see codec.py.
BLOCK_BYTES: Final = 512

_NAME = re.compile(r"journal-(\d{16})")
_SEGMENT_MAGIC: Final = b"felixjnl"
# The fields are the magic, version, number, salt and the checksum of these.
_SEGMENT: Final = Struct("<8sIQ16sI")
_MAGIC: Final = b"\xf5fxJ"
# The fields are the magic, version, flags, checksum, seq and payload length.
_FRAME: Final = Struct("<4sBBIQQ")
# Beside salt and payload, the checksum covers version, flags, seq and length.
_SEALED: Final = Struct("<BBQQ")
# This flag marks a frame written without a sync: those before it may be missing.
_UNSYNCED: Final = 1
FRAME_BYTES: Final = _FRAME.size
# Compiled code looks up other names in a dict each time.
_pack_frame: Final = _FRAME.pack
_pack_sealed: Final = _SEALED.pack
_crc32: Final = crc32


class Position(NamedTuple):
    """Where the frame ``seq`` stands, or will."""

    seq: int
    segment: int
    offset: int


class Frame(NamedTuple):
    seq: int
    payload: bytes
    end: int  # The next frame starts there.
    synced: bool


def segment_path(directory: Path, number: int) -> Path:
    return directory / f"journal-{number:016}"


def segment_numbers(directory: Path) -> list[int]:
    """The segments in a directory, ascending."""
    found = map(_NAME.fullmatch, os.listdir(directory))
    return sorted(int(match[1]) for match in found if match)


def encode_segment(number: int, salt: bytes) -> bytes:
    """The first block."""
    fixed = _SEGMENT.pack(_SEGMENT_MAGIC, SEGMENT_VERSION, number, salt, 0)[:-4]
    return (fixed + crc32(fixed).to_bytes(4, "little")).ljust(BLOCK_BYTES, b"\0")


def read_salt(data: mmap, path: Path, number: int) -> bytes:
    """Raises Corrupt, or StoreError for an unknown version."""
    if len(data) >= BLOCK_BYTES:
        magic, version, named, salt, check = _SEGMENT.unpack_from(data)
        if crc32(data[: _SEGMENT.size - 4]) == check and magic == _SEGMENT_MAGIC:
            refuse_unknown(version, SEGMENT_VERSION, str(path))
            if named == number:
                return bytes(salt)
    msg = f"{path}: the segment's header at offset 0 is damaged: restore a backup"
    raise Corrupt(msg)


def refuse_unknown(version: int, known: int, place: str) -> None:
    if version != known:
        msg = (
            f"{place}: format version {version} is unknown to this felixresp,"
            f" which reads version {known}; use the release that wrote it"
        )
        raise StoreError(msg)


def encode_frame(
    seq: int, head: bytes, data: bytes, salt: bytes, *, synced: bool
) -> bytes:
    """``head`` and ``data`` are the payload. That may be large: it is copied once."""
    flags = 0 if synced else _UNSYNCED
    length = len(head) + len(data)
    sealed = _pack_sealed(FRAME_VERSION, flags, seq, length)
    check = _crc32(data, _crc32(salt + sealed + head))
    frame = _pack_frame(_MAGIC, FRAME_VERSION, flags, check, seq, length)
    return b"%b%b%b" % (frame, head, data)


def read_frame(data: mmap, offset: int, salt: bytes, seq_min: int) -> Frame | None:
    """The frame at ``offset``, None where no valid one with that seq or more is.

    Raises StoreError for an unknown version.
    """
    if offset + FRAME_BYTES > len(data):
        return None
    magic, version, flags, check, seq, length = _FRAME.unpack_from(data, offset)
    start = offset + FRAME_BYTES
    if magic != _MAGIC or seq < seq_min or length > len(data) - start:
        return None
    payload = data[start : start + length]
    sealed = salt + _SEALED.pack(version, flags, seq, length)
    if crc32(payload, crc32(sealed)) != check:
        return None
    refuse_unknown(version, FRAME_VERSION, f"frame {seq} at offset {offset}")
    return Frame(seq, payload, align(start + length), not flags & _UNSYNCED)


def find_frame(
    data: mmap, offset: int, salt: bytes, seq_min: int
) -> tuple[int, Frame] | None:
    """The first valid frame at or after ``offset``, and its place."""
    # Until 3.11.4 Python looks at the byte behind what it searches, where the process
    # ends if nothing is mapped there. No frame begins in the last bytes.
    end = len(data) - len(_MAGIC)
    at = data.find(_MAGIC, offset, end)
    while at >= 0:
        if at % BLOCK_BYTES == 0:
            frame = read_frame(data, at, salt, seq_min)
            if frame is not None:
                return at, frame
        at = data.find(_MAGIC, at + 1, end)
    return None


def torn_length(data: mmap, offset: int, seq: int) -> int:
    """Bytes of a write of frame ``seq`` at ``offset`` that did not finish.

    Anything else there is zeros, or was left by an earlier life of the file.
    """
    if offset + FRAME_BYTES > len(data):
        return 0
    magic, _, _, _, found, length = _FRAME.unpack_from(data, offset)
    if magic != _MAGIC or found != seq:
        return 0
    return int(min(FRAME_BYTES + length, len(data) - offset))


def align(offset: int) -> int:
    return -(-offset // BLOCK_BYTES) * BLOCK_BYTES
