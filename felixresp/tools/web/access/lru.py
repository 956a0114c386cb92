"""An LRU cache that returns what it evicts."""

from __future__ import annotations

from collections import OrderedDict


class LRUCache[Value](OrderedDict[str, Value]):
    """``use`` and ``keep`` mark an item as recently used; ``get`` does not."""

    def __init__(self, capacity: int) -> None:
        super().__init__()
        self._capacity = capacity

    def use(self, name: str) -> Value | None:
        if name not in self:
            return None
        self.move_to_end(name)
        return self[name]

    def keep(self, name: str, value: Value) -> Value | None:
        """Store a value, and return the evicted one, if any."""
        self[name] = value
        self.move_to_end(name)
        return self.popitem(last=False)[1] if len(self) > self._capacity else None
