"""The set value type. PUT and REMOVE name members."""

from __future__ import annotations

from typing import Any, ClassVar

from felixresp.engine.collections.deltas import PUT
from felixresp.engine.collections.member_collection import MemberCollection
from felixresp.engine.collections.members import Page


class SetValue(MemberCollection):
    TYPE: ClassVar[bytes] = b"set"
    EVENT_CLASS: ClassVar[str] = "s"
    TAG: ClassVar[int] = 4
    __slots__ = ()

    def apply(self, op: int, words: list[bytes]) -> int:
        """Return how many members were added or removed."""
        count = 0
        for member in words:
            if op == PUT:
                count += self.put(member, b"") is None
            else:
                count += self.remove(member) is not None
        return count

    def words(self, page: Page) -> list[bytes]:
        return list(page)

    def weigh(self, value: Any) -> int:  # noqa: ARG002
        return 0

    def is_valid(self, op: int, words: list[bytes]) -> bool:  # noqa: ARG002
        return op == PUT

    def encoding(self) -> bytes:
        return b"hashtable" if self.has_parts() else b"listpack"
