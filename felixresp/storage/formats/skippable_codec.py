"""Changes without a kind of their own: those of rate windows, and of one key's rule.

Each is written as the text of a ``Lapsed`` without entries. A reader that does not know
the change applies that to no effect, and so skips it.
"""

from __future__ import annotations

from struct import Struct
from typing import Final

from felixresp.engine.changes import Charged, KeyRuleChanged, Refunded, WindowsShifted
from felixresp.engine.collections.words import pack_words, unpack_words
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.lanes.key_rules import KeyRule

Skippable = Charged | Refunded | WindowsShifted | KeyRuleChanged

_IS_CHARGED: Final = 1
_IS_REFUNDED: Final = 2
_IS_SHIFTED: Final = 3
_IS_KEY_RULE: Final = 4
# Fields: which change, at ms, count, window ms and slot ms; the keys follow.
_CHARGED: Final = Struct("<BqQII")
_REFUNDED: Final = Struct("<Bq")  # Fields: which change, and at ms; the key follows.
_SHIFTED: Final = Struct("<Bqq")  # Fields: which change, by ms and now ms.
# Fields: which change, wall ms, until ms, in flight and rate; the name follows.
_KEY_RULE: Final = Struct("<BqqQQ")


def encode_change(c: Skippable) -> bytes:
    if isinstance(c, Charged):
        head = _CHARGED.pack(_IS_CHARGED, c.at_ms, c.count, c.window_ms, c.slot_ms)
        return head + pack_words(c.keys)
    if isinstance(c, Refunded):
        return _REFUNDED.pack(_IS_REFUNDED, c.at_ms) + c.key
    if isinstance(c, KeyRuleChanged):
        name, *values = c.rule
        return _KEY_RULE.pack(_IS_KEY_RULE, c.wall_ms, *values) + name
    return _SHIFTED.pack(_IS_SHIFTED, c.by_ms, c.now_ms)


def decode_change(group: Group, text: bytes) -> Skippable | None:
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
    if which == _IS_KEY_RULE:
        _, wall_ms, *values = _KEY_RULE.unpack_from(text)
        return KeyRuleChanged(group, KeyRule(text[_KEY_RULE.size :], *values), wall_ms)
    return None
