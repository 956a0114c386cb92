"""The base class of all value types."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, ClassVar, Final

from felixresp.build_info import COMPILED

if TYPE_CHECKING:
    from felixresp.engine.ledger import Ledger

# For estimates of memory: what CPython's objects take, with the allocator's rounding.
TEXT_BYTES: Final = 41  # A bytes object, without its text.
SLOT_BYTES: Final = 50  # An item of a dict or set, with its share of the spare room.
ID_BYTES: Final = 48  # An entry ID.
# An int object. The compiled core needs none: it keeps integers in the fields.
INT_BYTES: Final = 0 if COMPILED else 32


class Value:
    """The value of a key. ``number`` identifies it for life, even across renames."""

    TYPE: ClassVar[bytes]  # Its name in TYPE and SCAN.
    EVENT_CLASS: ClassVar[str]  # Its letter in notify-keyspace-events.
    __slots__ = (
        "blocks", "db", "epoch", "expires", "expires_at_ms", "is_kept_name",
        "is_result", "key", "ledger", "number", "position", "used_ms",
    )  # fmt: skip

    def __init__(self, ledger: Ledger, number: int, db: int, key: bytes) -> None:
        self.ledger = ledger
        self.number = number
        self.db = db
        self.key = key

        # The expiry is two fields, because an ``int | None`` would cost an object in
        # the compiled core. The three bools are adjacent, or alignment would make each
        # key 16 bytes larger.
        self.expires_at_ms = 0
        self.expires = False
        self.is_result = False  # Whether its database's ResultIndex counts it.
        # Whether this is a ``once`` name that is past its expiry, and kept for its job.
        self.is_kept_name = False

        self.used_ms = 0
        # Ledger.epoch at the last change. While they are equal, touch() has no work.
        self.epoch = -1
        self.position = 0  # Its place in the order of SCAN: see KeyOrder.
        # The size that its Database counts for it, in units of BLOCK_BYTES.
        self.blocks = 0

    @property
    def expire_ms(self) -> int | None:
        return self.expires_at_ms if self.expires else None

    @expire_ms.setter
    def expire_ms(self, expire_ms: int | None) -> None:
        self.expires, self.expires_at_ms = expire_ms is not None, expire_ms or 0

    def touch(self) -> None:
        """Mark the value dirty for the next snapshot. Call before every change."""
        if self.epoch != self.ledger.epoch:
            self.ledger.touch(self)

    def encoding(self) -> bytes:
        """Return the reply to OBJECT ENCODING."""
        raise NotImplementedError

    def evictable_bytes(self, samples: int) -> int:  # noqa: ARG002
        """Estimate the size of the parts that can be evicted, in memory or not.

        ``samples`` is how many parts to measure, or 0 for all.
        """
        return 0

    def held_bytes(self) -> int:
        """Estimate, in constant time, the memory of what cannot be evicted."""
        raise NotImplementedError

    def has_parts(self) -> bool:
        """Whether a checkpoint has records of it besides its row in table
        ``values``."""
        return False

    def snapshot(self) -> Any:
        """Return a copy that a checkpoint can write while the value keeps changing."""
        raise NotImplementedError
