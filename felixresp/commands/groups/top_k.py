"""Select the first rows in a sort order, without stalling other clients.

The generators yield the cost of each step, for run_incrementally().
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from heapq import merge, nsmallest
from itertools import islice

_SORT_BATCH = 1000  # New items are sorted once there are this many.
_MERGED_PER_STEP = 100  # Merging this many items costs ten units of work.

# (sort order, key, item). Keys are unique, so sorting never compares two items.
type _Ranked[Item] = tuple[tuple[float, ...], bytes, Item]


class TopK[Item]:
    """Incrementally select the first ``count`` items in a sort order (top-k)."""

    def __init__(self, count: int) -> None:
        self._count = count
        # Sorted lists, each of at most ``count`` items.
        self._runs: list[list[_Ranked[Item]]] = []
        self._unsorted: list[_Ranked[Item]] = []

    def add(self, order: tuple[float, ...], key: bytes, item: Item) -> None:
        self._unsorted.append((order, key, item))

    def compact(self) -> Iterator[int]:
        """Drop items that cannot be among the first, once many have piled up."""
        if len(self._unsorted) >= _SORT_BATCH:
            self._sort_into_run()
            if sum(map(len, self._runs)) > 2 * (self._count + _SORT_BATCH):
                self._runs = [(yield from self.ranked())]

    def ranked(self) -> Generator[int, None, list[_Ranked[Item]]]:
        """Return the first ``count`` items, in order."""
        self._sort_into_run()
        found: list[_Ranked[Item]] = []
        for item in islice(merge(*self._runs), self._count):
            found.append(item)
            if len(found) % _MERGED_PER_STEP == 0:
                yield _MERGED_PER_STEP // 10
        return found

    def _sort_into_run(self) -> None:
        self._runs.append(nsmallest(self._count, self._unsorted))
        self._unsorted = []
