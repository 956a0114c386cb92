"""Hash slots of keys, as Redis Cluster computes them."""

from __future__ import annotations

import re
from binascii import crc_hqx
from typing import Final

SLOT_COUNT: Final = 16384
# Matches a glob pattern that has a whole hash tag before any wildcard.
_FIXED_TAG: Final = re.compile(rb"[^*?[\\{]*\{[^*?[\\}]+\}")


def hash_slot(key: bytes) -> int:
    """CRC16 of the key, or of its hash tag: the text in the first braces, if any."""
    start = key.find(b"{") + 1
    end = key.find(b"}", start) if start else 0
    return crc_hqx(key[start:end] if end > start else key, 0) % SLOT_COUNT


def pattern_slot(pattern: bytes) -> int | None:
    """The slot of all keys that the pattern can match, if its hash tag fixes one."""
    tagged = _FIXED_TAG.match(pattern)
    return None if tagged is None else hash_slot(tagged[0])
