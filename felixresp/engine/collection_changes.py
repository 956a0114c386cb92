"""The one change that hashes, lists, sets and sorted sets make.

It is a row of the table in changes.py, and a plain class as those in
message_changes.py are.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar

if TYPE_CHECKING:
    from felixresp.engine.collections.collection import Collection


class Edited:
    """A collection changed; its type defines the operations and their words.

    The words state the result: HINCRBY puts the sum, SPOP removes named members. They
    are encoded at the commit, so nobody may change the list afterwards.
    """

    __slots__ = ("event", "op", "target", "words")
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = True
    WATCHED: ClassVar[bool] = True
    KIND: ClassVar[int] = 59

    def __init__(
        self, target: Collection, op: int, words: list[bytes], event: bytes = b""
    ) -> None:
        self.target = target
        self.op = op
        self.words = words
        self.event = event
