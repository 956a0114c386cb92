"""A set of values, in pages by their numbers, which is never resized as a whole."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from felixresp.engine.value import Value

_PAGE_BITS: Final = 15


class ValueSet:
    def __init__(self) -> None:
        self._pages: dict[int, dict[Value, None]] = {}  # None is empty.
        self.count = 0

    def __len__(self) -> int:
        return self.count

    def __iter__(self) -> Iterator[Value]:
        return chain.from_iterable(self._pages.values())

    def add(self, value: Value) -> None:
        at = value.number >> _PAGE_BITS
        page = self._pages.get(at)
        if page is None:
            self._pages[at] = page = {}
        before = len(page)
        page[value] = None
        self.count += len(page) - before

    def discard(self, value: Value) -> bool:
        """Remove a value, and tell whether it was there."""
        if not self.count:
            return False
        at = value.number >> _PAGE_BITS
        page = self._pages.get(at)
        if page is None or value not in page:
            return False
        del page[value]
        self.count -= 1
        if not page:
            del self._pages[at]
        return True

    def pop(self) -> Value:
        at, page = self._pages.popitem()
        value = page.popitem()[0]
        self.count -= 1
        if page:
            self._pages[at] = page
        return value
