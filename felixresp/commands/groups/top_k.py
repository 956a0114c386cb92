"""The first rows in a sort order, found in steps that yield their cost."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from heapq import merge, nsmallest
from itertools import islice
from typing import Generic, TypeVar

_SORTED = 1000  # Rows sorted per batch.
_MERGED = 100  # Rows merged per step, which costs as much as ten groups.

_Item = TypeVar("_Item")
# Keys are unique, so items are never compared.
_Ranked = tuple[tuple[float, ...], bytes, _Item]


class TopK(Generic[_Item]):
    """Incrementally select the first ``count`` items in a sort order (top-k)."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._runs: list[list[_Ranked[_Item]]] = []  # Sorted, of ``count`` at most.
        self._new: list[_Ranked[_Item]] = []

    def add(self, order: tuple[float, ...], key: bytes, item: _Item) -> None:
        self._new.append((order, key, item))

    def compact(self) -> Iterator[int]:
        if len(self._new) >= _SORTED:
            self._sort_new()
            if sum(map(len, self._runs)) > 2 * (self._count + _SORTED):
                self._runs = [(yield from self.ranked())]

    def ranked(self) -> Generator[int, None, list[_Ranked[_Item]]]:
        self._sort_new()
        found: list[_Ranked[_Item]] = []
        for item in islice(merge(*self._runs), self._count):
            found.append(item)
            if len(found) % _MERGED == 0:
                yield _MERGED // 10
        return found

    def _sort_new(self) -> None:
        self._runs.append(nsmallest(self._count, self._new))
        self._new = []
