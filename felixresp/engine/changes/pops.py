"""Changes of unconfirmed pops: see engine/unconfirmed_pops.py. Compiled, as hot.py."""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar

if TYPE_CHECKING:
    from felixresp.engine.collections.collection import Collection


class UnconfirmedPop:
    """A blocking pop is about to take from ``target``; ``op`` and ``words`` are the
    edit that undoes it."""

    __slots__ = (
        "db", "expire_ms", "key", "number", "op", "return_event", "target", "words",
    )  # fmt: skip
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = False
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 60
    event: ClassVar[bytes] = b""

    def __init__(
        self,
        target: Collection,
        number: int,
        op: int,
        words: list[bytes],
        return_event: bytes = b"",
    ) -> None:
        self.target = target
        self.number = number  # From the ledger, so later pops have higher ones.
        self.op = op
        self.words = words
        self.return_event = return_event
        # The pop may drop the target, and anything may happen to it later.
        self.db = target.db
        self.key = target.key
        self.expire_ms = target.expire_ms


class PopsCleared:
    """These pops were confirmed, undone or discarded.

    ``target`` is that of any of them, and is not stored. A checkpoint may precede this
    change and lack the pops already.
    """

    __slots__ = ("numbers", "target")
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = False
    WAKES: ClassVar[bool] = False
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 61
    event: ClassVar[bytes] = b""

    def __init__(self, target: Collection, numbers: list[int]) -> None:
        self.target = target
        self.numbers = numbers
