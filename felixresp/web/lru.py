"""A memory with a limit."""

from __future__ import annotations

from collections import OrderedDict
from typing import Generic, TypeVar

_Value = TypeVar("_Value")


class LRUCache(OrderedDict[str, _Value], Generic[_Value]):
    """It has what was kept or used last."""

    def __init__(self, most: int) -> None:
        super().__init__()
        self._most = most

    def use(self, name: str) -> _Value | None:
        if name not in self:
            return None
        self.move_to_end(name)
        return self[name]

    def keep(self, name: str, value: _Value) -> _Value | None:
        """Returns what had to go for it."""
        self[name] = value
        self.move_to_end(name)
        return self.popitem(last=False)[1] if len(self) > self._most else None
