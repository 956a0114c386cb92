"""The hash value type. PUT has fields and their values in turn; REMOVE has fields."""

from __future__ import annotations

from typing import Any, ClassVar

from felixresp.engine.collections.deltas import PUT
from felixresp.engine.collections.member_collection import MemberCollection
from felixresp.engine.collections.members import Page


class Hash(MemberCollection):
    TYPE: ClassVar[bytes] = b"hash"
    EVENT_CLASS: ClassVar[str] = "h"
    TAG: ClassVar[int] = 2
    __slots__ = ()

    def apply(self, op: int, words: list[bytes]) -> int:
        """Return how many fields were added or removed."""
        count = 0
        if op == PUT:
            for at in range(0, len(words), 2):
                count += self.put(words[at], words[at + 1]) is None
        else:
            for field in words:
                count += self.remove(field) is not None
        return count

    def words(self, page: Page) -> list[bytes]:
        words: list[bytes] = []
        for field, value in page.items():
            words.append(field)
            words.append(value)
        return words

    def weigh(self, value: Any) -> int:
        return len(value)

    def is_valid(self, op: int, words: list[bytes]) -> bool:
        return op == PUT and not len(words) % 2

    def encoding(self) -> bytes:
        return b"hashtable" if self.has_parts() else b"listpack"
