"""Rules for single keys: a pause, and limits in place of the group's.

All rules of a group are one of its own settings, so no stored format knows of them. A
rule is a word of that setting: ``name:until:in-flight:rate``, with the name quoted as
in a URL.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple
from urllib.parse import quote_from_bytes, unquote_to_bytes

from felixresp.engine.due import NEVER
from felixresp.engine.groups.lanes.fields import lane_key

KEY_RULES: Final = "key-rules"
RULES_BYTES_MAX: Final = 256 * 1024  # Each change stores all rules again.
UNTIL_RESUMED: Final = -1
_WORD: Final = re.compile(r"([\w.~%-]+):(-1|\d{1,14}):(\d{1,13}):(\d{1,13})", re.ASCII)


class KeyRule(NamedTuple):
    name: bytes
    until_ms: int = 0  # The end of its pause on the wall clock, or UNTIL_RESUMED.
    in_flight: int = 0  # Replaces key-max-in-flight, unless 0.
    rate: int = 0  # Replaces the COUNT of key-rate, unless 0.


def _word(rule: KeyRule) -> str:
    """Return the rule as it is stored; empty if it has no effect."""
    if not (rule.until_ms or rule.in_flight or rule.rate):
        return ""
    name = quote_from_bytes(rule.name, safe="")
    return f"{name}:{rule.until_ms}:{rule.in_flight}:{rule.rate}"


def _parse(word: str) -> KeyRule | None:
    match = _WORD.fullmatch(word)
    if match is None:
        return None
    name, until_ms, in_flight, rate = match.groups()
    return KeyRule(unquote_to_bytes(name), int(until_ms), int(in_flight), int(rate))


def is_valid(text: str) -> bool:
    """Whether a server could have written this value of the setting."""
    if len(text) > RULES_BYTES_MAX:
        return False
    rules = KeyRules()
    rules.load(text)
    return rules.text() == text


class KeyRules:
    """The rules in force for one group, by the key of their lanes."""

    __slots__ = ("_keys", "_loaded", "by_key", "count", "next_ms", "paused")

    def __init__(self) -> None:
        self.by_key: dict[bytes, KeyRule] = {}
        self.count = 0  # Its length, which is quicker to test for each job.
        self.paused: dict[bytes, int] = {}  # Each with its ``until_ms``.
        self.next_ms = NEVER  # No pause ends before this time on the wall clock.
        self._keys: dict[str, bytes] = {}  # By the word of their rule.
        self._loaded = ""  # The setting. It keeps ended pauses until the next change.

    def of(self, name: bytes) -> KeyRule:
        return self.by_key.get(lane_key(name), KeyRule(name))

    def text(self) -> str:
        return " ".join(sorted(self._keys))

    def text_with(self, rule: KeyRule) -> str:
        """Return the setting with this rule in place of its key's."""
        old = _word(self.of(rule.name))
        words = [word for word in self._keys if word != old]
        return " ".join(sorted([*words, _word(rule)])).lstrip()

    def load(self, text: str) -> list[bytes]:
        """Take over the setting, and return the keys whose rules have changed."""
        if text == self._loaded:
            return []
        self._loaded, words = text, dict.fromkeys(text.split())
        changed = [key for word, key in self._keys.items() if word not in words]
        for key in changed:
            self._put(KeyRule(self.by_key[key].name))
        for word in words:
            if word not in self._keys and (rule := _parse(word)) is not None:
                changed.append(self._put(rule))
        return changed

    def end_pauses(self, wall_ms: int) -> list[bytes]:
        """End the pauses whose time is up, and return their keys, earliest first."""
        ended = sorted(
            [(ms, key) for key, ms in self.paused.items() if 0 < ms <= wall_ms]
        )
        for _, key in ended:
            self._put(self.by_key[key]._replace(until_ms=0))
        self.next_ms = min([ms for ms in self.paused.values() if ms > 0], default=NEVER)
        return [key for _, key in ended]

    def _put(self, rule: KeyRule) -> bytes:
        key = lane_key(rule.name)
        if key in self.by_key:
            del self._keys[_word(self.by_key.pop(key))]
            self.paused.pop(key, None)
        if word := _word(rule):
            self._keys[word], self.by_key[key] = key, rule
        self.count = len(self.by_key)
        if rule.until_ms:
            self.paused[key] = rule.until_ms
        if rule.until_ms > 0:
            self.next_ms = min(self.next_ms, rule.until_ms)
        return key
