"""Limits in time: a group's rate, its rate per key, and its circuit breaker.

Each is set as ``COUNT MS``, and is off with a count of 0. None is stored.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from felixresp.engine.due import NEVER

_EXACT_MAX: Final = 4096  # Beyond this many items, a rate merges close ones.
_ITEM_BYTES: Final = 100
_KEY_BYTES: Final = 140


def parse_pace(text: str) -> tuple[int, int]:
    """Parse ``COUNT MS`` or ``none``, which config.py has validated."""
    count, _, ms = text.partition(" ")
    return (int(count), int(ms)) if ms else (0, 0)


class Rate:
    """A sliding window: at most ``count`` hand-outs in any ``window_ms``."""

    __slots__ = ("_began_ms", "_items", "_used", "count", "window_ms")

    def __init__(self) -> None:
        self.count = self.window_ms = 0
        self._items: deque[tuple[int, int]] = deque()  # When, and how many.
        self._began_ms = 0  # Of the earliest hand-out in the last item.
        self._used = 0

    def configure(self, text: str) -> None:
        self.count, self.window_ms = parse_pace(text)
        if not self.count:
            self._items.clear()
            self._used = 0

    @property
    def room(self) -> int:
        return max(self.count - self._used, 0) if self.count else NEVER

    @property
    def next_ms(self) -> int:
        """When the oldest hand-out leaves the window."""
        return self._items[0][0] + self.window_ms if self._used else NEVER

    def tick(self, now_ms: int) -> None:
        while self.next_ms <= now_ms:
            self._used -= self._items.popleft()[1]

    def charge(self, count: int, now_ms: int) -> None:
        """Count hand-outs. Merged ones count from the later time, which errs on the
        safe side by 1/4096 of the window."""
        items = self._items
        self._used += count
        near_ms = self.window_ms // _EXACT_MAX if len(items) >= _EXACT_MAX else 0
        if items and now_ms - self._began_ms <= near_ms:
            count += items.pop()[1]
        else:
            self._began_ms = now_ms
        items.append((now_ms, count))


class KeyRate:
    """A sliding window for each key, in one queue."""

    __slots__ = ("_items", "_used", "count", "window_ms")

    def __init__(self) -> None:
        self.count = self.window_ms = 0
        self._items: deque[tuple[int, bytes]] = deque()  # When, and of which key.
        self._used: dict[bytes, int] = {}

    def configure(self, text: str) -> None:
        self.count, self.window_ms = parse_pace(text)
        if not self.count:
            self._items.clear()
            self._used.clear()

    @property
    def memory_bytes(self) -> int:
        if not self._used:
            return 0
        return _ITEM_BYTES * len(self._items) + _KEY_BYTES * len(self._used)

    @property
    def next_ms(self) -> int:
        """When the oldest hand-out leaves the window."""
        return self._items[0][0] + self.window_ms if self._used else NEVER

    @property
    def last_ms(self) -> int:
        """When the window is empty."""
        return self._items[-1][0] + self.window_ms if self._used else NEVER

    def room(self, key: bytes) -> int:
        return self.count - self._used.get(key, 0)

    def charge(self, key: bytes, now_ms: int) -> None:
        self._items.append((now_ms, key))
        self._used[key] = self._used.get(key, 0) + 1

    def refund(self) -> None:
        """Take back the last charge."""
        self._release(self._items.pop()[1])

    def pop(self) -> bytes:
        """Drop the oldest hand-out, and return its key."""
        key = self._items.popleft()[1]
        self._release(key)
        return key

    def _release(self, key: bytes) -> None:
        used = self._used.pop(key) - 1
        if used:
            self._used[key] = used


class Breaker:
    """Opens after ``count`` failures in a row; then one probe may go each
    ``pause_ms``."""

    __slots__ = ("count", "failures", "is_open", "opened_ms", "pause_ms", "since_ms")

    def __init__(self) -> None:
        self.count = self.pause_ms = self.failures = self.opened_ms = 0
        self.is_open = False
        self.since_ms = 0  # When it opened, or let the last probe go.

    def configure(self, text: str) -> None:
        self.count, self.pause_ms = parse_pace(text)

    @property
    def probe_ms(self) -> int:
        return self.since_ms + self.pause_ms

    def room(self, now_ms: int) -> int:
        if not self.is_open:
            return NEVER
        return 1 if now_ms >= self.probe_ms else 0

    def fail(self, failures: int, now_ms: int) -> bool:
        """Count failures, and return whether they opened the breaker."""
        if not self.count or self.is_open:
            return False
        self.failures += failures
        self.is_open = self.failures >= self.count
        self.opened_ms = self.since_ms = now_ms
        return self.is_open

    def reset(self) -> bool:
        """Close the breaker, and return whether it was open."""
        was_open = self.is_open
        self.failures, self.is_open = 0, False
        return was_open
