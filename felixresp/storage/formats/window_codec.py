"""The windows of rates, in the journal and in checkpoints.

Their changes are written as the text of a ``Lapsed`` without entries, which 0.4.0
applies to no effect. So it can follow this release as a standby, and open its data.
"""

from __future__ import annotations

import struct
from hashlib import blake2b
from struct import Struct
from typing import Final

from felixresp.engine.changes import Charged, Refunded, WindowsShifted
from felixresp.engine.collections.words import pack_words, unpack_words
from felixresp.engine.groups.group import Group

_IS_CHARGED: Final = 1
_IS_REFUNDED: Final = 2
_IS_SHIFTED: Final = 3
# Fields: which change, at ms, count, window ms and slot ms; the keys follow.
_CHARGED: Final = Struct("<BqQII")
_REFUNDED: Final = Struct("<Bq")  # Fields: which change, and at ms; the key follows.
_SHIFTED: Final = Struct("<Bqq")  # Fields: which change, by ms and now ms.


def encode_change(c: Charged | Refunded | WindowsShifted) -> bytes:
    if isinstance(c, Charged):
        head = _CHARGED.pack(_IS_CHARGED, c.at_ms, c.count, c.window_ms, c.slot_ms)
        return head + pack_words(c.keys)
    if isinstance(c, Refunded):
        return _REFUNDED.pack(_IS_REFUNDED, c.at_ms) + c.key
    return _SHIFTED.pack(_IS_SHIFTED, c.by_ms, c.now_ms)


def decode_change(
    group: Group, text: bytes
) -> Charged | Refunded | WindowsShifted | None:
    """Decode the text of a ``Lapsed`` without entries; None if it is no such change."""
    which = text[0] if text else 0
    if which == _IS_CHARGED:
        _, at_ms, count, window_ms, slot_ms = _CHARGED.unpack_from(text)
        keys = unpack_words(text[_CHARGED.size :])
        return Charged(group, keys, count, at_ms, window_ms, slot_ms)
    if which == _IS_REFUNDED:
        return Refunded(group, text[_REFUNDED.size :], _REFUNDED.unpack_from(text)[1])
    if which == _IS_SHIFTED:
        _, by_ms, now_ms = _SHIFTED.unpack(text)
        return WindowsShifted(group, by_ms, now_ms)
    return None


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
