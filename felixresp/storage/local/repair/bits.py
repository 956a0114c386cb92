"""Find a single flipped bit by the checksum that it broke.

A crc32 is linear: the *syndrome*, the xor of the computed and the stored checksum,
depends only on which bits have flipped. Other damage passes for one of n bits with a
chance of n in 2^32, so long data is not corrected.
"""

from __future__ import annotations

from collections.abc import Iterator
from zlib import crc32

from felixresp.storage.formats.records import CRC_RESIDUE

CORRECTED_BYTES_MAX = 256 * 1024
_STEPS = [crc32(bytes([byte])) ^ crc32(b"\0") for byte in range(256)]
_BACK = {step >> 24: step << 8 ^ byte for byte, step in enumerate(_STEPS)}


def unwind(syndrome: int, count: int) -> int:
    """Run the crc32 backwards over ``count`` bytes: return the error that, so far
    before the end, would cause this syndrome."""
    for _ in range(count):
        syndrome = syndrome << 8 ^ _BACK[syndrome >> 24]
    return syndrome


def find_flip(syndrome: int, length: int) -> tuple[int, int] | None:
    """Return the offset and mask of the bit that explains the syndrome, if one does."""
    if length <= CORRECTED_BYTES_MAX:
        for at in reversed(range(length)):
            syndrome = unwind(syndrome, 1)
            if syndrome < 256 and syndrome.bit_count() == 1:
                return at, syndrome
    return None


def corrected(key: bytes, data: bytes) -> tuple[bytes, bytes] | None:
    """Return a record's key and data with one flipped bit restored; None if no single
    bit explains the wrong checksum."""
    flip = find_flip(crc32(data, crc32(key)) ^ CRC_RESIDUE, len(key) + len(data))
    if flip is None:
        return None
    whole = flipped(key + data, *flip)
    return whole[: len(key)], whole[len(key) :]


def flipped(data: bytes, at: int, mask: int) -> bytes:
    return data[:at] + bytes([data[at] ^ mask]) + data[at + 1 :]


def each_bit(start: int, stop: int) -> Iterator[tuple[int, int]]:
    """Yield the offset and mask of each bit of these bytes."""
    return ((at, 1 << bit) for at in range(start, stop) for bit in range(8))
