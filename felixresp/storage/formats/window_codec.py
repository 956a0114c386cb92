"""The windows of rates in checkpoints. For their changes, see skippable_codec.py."""

from __future__ import annotations

import struct
from hashlib import blake2b

from felixresp.engine.collections.words import pack_words, unpack_words


def window_key(key: bytes) -> bytes:
    """Return what follows the group in the key of a window's record."""
    return blake2b(key, digest_size=16).digest()


def encode_window(key: bytes, items: list[int], by_ms: int) -> bytes:
    """Encode a window, with its times shifted."""
    return pack_words([key, struct.pack(f"<{len(items)}q", *_shifted(items, by_ms))])


def decode_window(data: bytes, by_ms: int) -> tuple[bytes, list[int]]:
    """Return a window's key and items, with the times shifted."""
    key, packed = unpack_words(data)
    return key, _shifted(list(struct.unpack(f"<{len(packed) // 8}q", packed)), by_ms)


def _shifted(items: list[int], by_ms: int) -> list[int]:
    if by_ms:
        items = items.copy()
        items[::2] = [at_ms + by_ms for at_ms in items[::2]]
    return items
