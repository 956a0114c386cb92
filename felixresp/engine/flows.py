"""How many elements passed through the lists that have been emptied, by key.

A queue whose workers keep up is created and dropped for every job, so its counts must
outlive the value. They are not stored.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Final

_KEYS_MAX: Final = 10_000
_KEY_BYTES_MAX: Final = 512


class Flow:
    __slots__ = ("popped", "pushed")

    def __init__(self) -> None:
        self.pushed = self.popped = 0


class Flows:
    """A key's totals are its Flow here plus the counts of its present list."""

    def __init__(self) -> None:
        # By database and key; the one that was emptied longest ago is first.
        self.by_key: OrderedDict[tuple[int, bytes], Flow] = OrderedDict()

    def add(self, db: int, key: bytes, pushed: int, popped: int) -> None:
        location = db, key
        flow = self.by_key.get(location)
        if flow is not None:
            self.by_key.move_to_end(location)
        elif popped and len(key) <= _KEY_BYTES_MAX:
            flow = self.by_key[location] = Flow()
            if len(self.by_key) > _KEYS_MAX:
                self.by_key.popitem(last=False)
        else:
            return
        flow.pushed += pushed
        flow.popped += popped
