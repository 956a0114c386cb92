"""Hash slots of keys, as Redis Cluster computes them."""

from __future__ import annotations

from binascii import crc_hqx
from typing import Final

SLOT_COUNT: Final = 16384


def hash_slot(key: bytes) -> int:
    """CRC16 of the key, or of its hash tag: the text in the first braces, if any."""
    start = key.find(b"{") + 1
    end = key.find(b"}", start) if start else 0
    return crc_hqx(key[start:end] if end > start else key, 0) % SLOT_COUNT
