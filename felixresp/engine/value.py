"""What every value has, whatever its type: a stream, a string, and those to come."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, ClassVar

if TYPE_CHECKING:
    from felixresp.engine.ledger import Ledger


class Value:
    """What stands under a key. ``number`` is its own for ever, as keys are not."""

    TYPE: ClassVar[bytes]  # TYPE and SCAN call it that.
    EVENT_CLASS: ClassVar[str]  # Its letter in notify-keyspace-events.
    __slots__ = ("db", "epoch", "expire_ms", "key", "ledger", "number", "used_ms")

    def __init__(self, ledger: Ledger, number: int, db: int, key: bytes) -> None:
        self.ledger = ledger
        self.number = number
        self.db = db
        self.key = key
        self.expire_ms: int | None = None
        self.used_ms = 0
        self.epoch = -1  # It last changed after so many cuts.

    def touch(self) -> None:
        """Called before every change: the value differs from its last cut."""
        if self.epoch != self.ledger.epoch:
            self.ledger.touch(self)

    def encoding(self) -> bytes:
        """Return the reply to OBJECT ENCODING."""
        raise NotImplementedError

    def memory_bytes(self, samples: int) -> int:
        """Estimate the size without the key, from ``samples`` parts (0: from all)."""
        raise NotImplementedError

    def snapshot(self) -> Any:
        """Plain data for a checkpoint, which is written while the value changes."""
        raise NotImplementedError
