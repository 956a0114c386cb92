"""The on-disk format of the journal (write-ahead log): segments and frames.

A segment starts with a block that holds its version, number and a random salt. Frames
follow, each on a block boundary. A frame's checksum covers the salt, so stale data in a
recycled file is never mistaken for a frame.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from mmap import mmap
from pathlib import Path
from struct import Struct
from typing import Final, NamedTuple
from zlib import crc32

from felixresp.storage.base import Corrupt, LaterRelease, StoreError

SEGMENT_VERSION = 1
FRAME_VERSION = 4  # Also covers the encoding of changes; see codec.py.
_OLDEST_FRAME_VERSION = 3  # The same frames, with fewer kinds of change.
BLOCK_BYTES: Final = 512

_NAME = re.compile(r"journal-(\d{16})")
_SEGMENT_MAGIC: Final = b"felixjnl"
# Fields: magic, version, number, salt and the checksum of these.
SEGMENT_HEAD: Final = Struct("<8sIQ16sI")
_MAGIC: Final = b"\xf5fxJ"
# Fields: magic, version, flags, checksum, seq and payload length.
_FRAME: Final = Struct("<4sBBIQQ")
# Besides salt and payload, the checksum covers version, flags, seq and length.
_SEALED: Final = Struct("<BBQQ")
# Flag of a frame written without fsync: after a power loss, earlier frames may be
# missing.
_UNSYNCED: Final = 1
FRAME_BYTES: Final = _FRAME.size
# Bound once: mypyc would look these up on every call.
_pack_frame: Final = _FRAME.pack
_pack_sealed: Final = _SEALED.pack
_crc32: Final = crc32


class Position(NamedTuple):
    """The location of frame ``seq``, written or still to come."""

    seq: int
    segment: int
    offset: int


class Frame(NamedTuple):
    seq: int
    length: int  # Bytes of the payload, which follows the header.
    end: int  # Offset of the next frame.
    synced: bool


def segment_path(directory: Path, number: int) -> Path:
    return directory / f"journal-{number:016}"


def segment_numbers(directory: Path) -> list[int]:
    """Return the numbers of the segments in a directory, ascending."""
    found = map(_NAME.fullmatch, os.listdir(directory))
    return sorted(int(match[1]) for match in found if match)


def encode_segment(number: int, salt: bytes) -> bytes:
    """Encode a segment's header block."""
    fixed = SEGMENT_HEAD.pack(_SEGMENT_MAGIC, SEGMENT_VERSION, number, salt, 0)[:-4]
    return (fixed + crc32(fixed).to_bytes(4, "little")).ljust(BLOCK_BYTES, b"\0")


def read_salt(data: mmap, path: Path, number: int) -> bytes:
    """Verify a segment's header and return its salt.

    Raises Corrupt, or StoreError for an unknown version.
    """
    if len(data) >= BLOCK_BYTES:
        magic, version, stored_number, salt, check = SEGMENT_HEAD.unpack_from(data)
        if crc32(data[: SEGMENT_HEAD.size - 4]) == check and magic == _SEGMENT_MAGIC:
            refuse_unknown(version, SEGMENT_VERSION, str(path))
            if stored_number == number:
                return bytes(salt)
    msg = f"{path}: the segment's header at offset 0 is damaged: restore a backup"
    raise Corrupt(msg)


def refuse_unknown(version: int, known: int, location: str, oldest: int = 1) -> None:
    if not oldest <= version <= known:
        unknown = (
            f"format version {version} is unknown to this felixresp, which reads"
            f" version {known}"
        )
        if version > known:
            raise LaterRelease(location, unknown)
        msg = f"{location}: {unknown}; use the release that wrote it"
        raise StoreError(msg)


def encode_frame(
    seq: int, head: bytes, data: bytes, salt: bytes, *, synced: bool
) -> bytes:
    """Encode a frame whose payload, ``head + data``, is copied only once."""
    flags = 0 if synced else _UNSYNCED
    length = len(head) + len(data)
    sealed = _pack_sealed(FRAME_VERSION, flags, seq, length)
    check = _crc32(data, _crc32(salt + sealed + head))
    frame = _pack_frame(_MAGIC, FRAME_VERSION, flags, check, seq, length)
    return b"%b%b%b" % (frame, head, data)


def encode_large_frame(
    seq: int, length: int, pieces: Iterable[bytes], salt: bytes, *, synced: bool
) -> Iterator[tuple[int, bytes]]:
    """Yield the parts of a frame, each with its offset in the frame.

    The payload's ``pieces``, of ``length`` bytes in all, come first. The header comes
    last, because it has their checksum.
    """
    flags = 0 if synced else _UNSYNCED
    check = crc32(salt + _SEALED.pack(FRAME_VERSION, flags, seq, length))

    at = FRAME_BYTES
    for piece in pieces:
        yield at, piece
        check = crc32(piece, check)
        at += len(piece)

    if at != FRAME_BYTES + length:
        msg = "a frame does not have its length"
        raise ValueError(msg)
    yield 0, _FRAME.pack(_MAGIC, FRAME_VERSION, flags, check, seq, length)


def read_frame(data: mmap, offset: int, salt: bytes, seq_min: int) -> Frame | None:
    """Return the frame at ``offset`` if it is valid and its seq >= ``seq_min``.

    Raises StoreError for an unknown version.
    """
    if offset + FRAME_BYTES > len(data):
        return None
    magic, version, flags, check, seq, length = _FRAME.unpack_from(data, offset)
    start = offset + FRAME_BYTES
    if magic != _MAGIC or seq < seq_min or length > len(data) - start:
        return None

    sealed = salt + _SEALED.pack(version, flags, seq, length)
    if crc32(memoryview(data)[start : start + length], crc32(sealed)) != check:
        return None

    location = f"frame {seq} at offset {offset}"
    refuse_unknown(version, FRAME_VERSION, location, _OLDEST_FRAME_VERSION)
    return Frame(seq, length, align(start + length), not flags & _UNSYNCED)


def frame_syndrome(
    data: mmap, offset: int, salt: bytes, seq_min: int
) -> tuple[int, int, int] | None:
    """Return what a repair needs to find a flipped bit; None if no frame begins here.

    That is the xor of the stored and the computed checksum, the number of bytes that
    the checksum covers, and the payload's length.
    """
    start = offset + FRAME_BYTES
    if start > len(data):
        return None
    magic, version, flags, check, seq, length = _FRAME.unpack_from(data, offset)
    if magic != _MAGIC or seq < seq_min or length > len(data) - start:
        return None

    sealed = salt + _SEALED.pack(version, flags, seq, length)
    computed = crc32(memoryview(data)[start : start + length], crc32(sealed))
    return computed ^ check, len(sealed) + length, length


def find_frame(
    data: mmap, offset: int, salt: bytes, seq_min: int
) -> tuple[int, Frame] | None:
    """Return the offset and frame of the first valid one at or after ``offset``."""
    at = data.find(_MAGIC, offset)
    while at >= 0:
        if at % BLOCK_BYTES == 0:
            frame = read_frame(data, at, salt, seq_min)
            if frame is not None:
                return at, frame
        at = data.find(_MAGIC, at + 1)
    return None


def torn_length(data: mmap, offset: int, seq: int) -> int:
    """Return the size of a torn write of frame ``seq`` at ``offset``, or 0.

    Anything else there is zeros, or stale data in a recycled file.
    """
    if offset + FRAME_BYTES > len(data):
        return 0
    magic, _, _, _, found, length = _FRAME.unpack_from(data, offset)
    if magic != _MAGIC or found != seq:
        return 0
    return int(min(FRAME_BYTES + length, len(data) - offset))


def align(offset: int) -> int:
    return -(-offset // BLOCK_BYTES) * BLOCK_BYTES
