"""The base class of what the node cache holds: a stream's nodes and a list's chunks."""

from __future__ import annotations

from collections.abc import Sequence


class Evictable:
    """A run of items in one immutable ``payload`` of RESP, with an ``index``.

    Both can be evicted once stored, and are reloaded on demand. Deleting an item sets a
    bit in ``dead``.
    """

    __slots__ = ("count", "dead", "first", "index", "live", "payload", "pins", "stored")

    def __init__(self, first: int) -> None:
        self.first = first  # With its value's number, the key of its records.
        self.count = 0  # Includes deleted items.
        self.live = 0
        self.dead = 0  # Bit i is set where item i is deleted.
        self.payload: bytes | None = None
        self.index: bytes | None = None
        self.pins = 0  # Unsent slices that still need the payload.
        self.stored = False  # Payload and index are in the store.

    @property
    def resident(self) -> bool:
        return self.payload is not None

    @property
    def kept_bytes(self) -> int:
        """Bytes that evicting it would free."""
        if self.payload is None or self.index is None:
            return 0
        return len(self.payload) + len(self.index)

    @property
    def index_bytes(self) -> int:
        """The index's size, also while it is evicted."""
        raise NotImplementedError

    def encoded(self, positions: Sequence[int]) -> bytes:
        """Return the items at these positions as RESP. The payload must be resident."""
        raise NotImplementedError

    def evict(self) -> None:
        self.payload = self.index = None
