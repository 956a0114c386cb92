"""A priority queue of deadlines, with lazy deletion.

Rescheduling or removing an item leaves a stale heap entry. Stale entries are dropped
when they reach the top, or when they may make up half of the heap. The size so stays
proportional to the live items, however often or far they are rescheduled.
"""

from __future__ import annotations

from collections.abc import Callable
from heapq import heapify, heappop, heappush
from typing import Final

# Later than any time, yet small enough that mypyc needs no int object for it.
NEVER: Final = 2**62 - 1
# The heap is compacted once it has doubled, and grown by this many entries more.
_SPARE_MAX = 64


class DeadlineQueue[T]:
    """A min-heap by time. ``is_live(due_ms, item)`` is false for a stale entry.

    ``soonest_ms`` is a cheap lower bound that may come from a stale entry, whereas
    next_ms() is exact. One call of next_ms() drops at most ``stale_max`` stale entries.
    If more are on top, it returns 0 and first() finds nothing, so the server's timer
    fires again at once and continues.
    """

    __slots__ = ("_is_live", "_items", "_len_max", "_rank", "_stale_max", "soonest_ms")

    def __init__(
        self, is_live: Callable[[int, T], bool], stale_max: int = NEVER
    ) -> None:
        self._stale_max = stale_max
        self._is_live = is_live
        self._items: list[tuple[int, int, T]] = []
        self._rank = 0  # Tie-breaker: first in, first out.
        self._len_max = _SPARE_MAX
        self.soonest_ms = NEVER

    def __len__(self) -> int:
        """Count the heap's entries, stale ones included."""
        return len(self._items)

    def push(self, due_ms: int, item: T) -> None:
        self._rank += 1
        self.soonest_ms = min(self.soonest_ms, due_ms)
        heappush(self._items, (due_ms, self._rank, item))
        if len(self._items) > self._len_max:
            # Compact in place: the garbage collector would scan all of a new list.
            self._items[:] = [i for i in self._items if self._is_live(i[0], i[2])]
            heapify(self._items)
            self._len_max = 2 * len(self._items) + _SPARE_MAX

    def next_ms(self) -> int | None:
        """Return the earliest deadline, or None if there is none."""
        drops_left = self._stale_max
        while self._items and not self._is_live(self._items[0][0], self._items[0][2]):
            if not drops_left:
                self.soonest_ms = 0
                return 0
            drops_left -= 1
            heappop(self._items)

        if not self._items:
            self.soonest_ms = NEVER
            return None
        self.soonest_ms = self._items[0][0]
        return self.soonest_ms

    def first(self, now_ms: int) -> T | None:
        """Return the earliest item if it is due, without removing it."""
        due_ms = self.next_ms()
        if due_ms is None or due_ms > now_ms:
            return None
        item = self._items[0][2]
        # A time of 0 may mean that next_ms() gave up, with a stale entry still on top.
        return item if due_ms or self._is_live(self._items[0][0], item) else None

    def pop(self, now_ms: int) -> T | None:
        """Remove and return the earliest item if it is due."""
        item = self.first(now_ms)
        if item is not None:
            heappop(self._items)
        return item
