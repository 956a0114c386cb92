"""Limits in time: a group's rate, its rate per key, and its circuit breaker.

Each is set as ``COUNT MS``, and is off with a count of 0. None is stored.
"""

from __future__ import annotations

from bisect import bisect_left
from heapq import heappop, heappush, heapreplace
from typing import Final

from felixresp.engine.due import NEVER
from felixresp.engine.ids import EntryID

# A rate with a higher count than this keeps its window in so many slots.
_SLOTS: Final = 4096
_KEY_SLOTS: Final = 64
# Memory for a key with its window, and for each time in a window.
_KEY_BYTES: Final = 320
_TIME_BYTES: Final = 40


def parse_pace(text: str) -> tuple[int, int]:
    """Parse ``COUNT MS`` or ``none``, which config.py has validated."""
    count, _, ms = text.partition(" ")
    return (int(count), int(ms)) if ms else (0, 0)


def _slot_ms(count: int, window_ms: int, slots: int) -> int:
    return 1 if count <= slots else -(-window_ms // slots)


class _Window:
    """Recent hand-outs. Those of one slot all count from the last of them, which errs
    on the safe side."""

    __slots__ = ("items", "used")

    def __init__(self) -> None:
        self.items: list[int] = []  # For each slot: when, and how many.
        self.used = 0

    def charge(self, count: int, now_ms: int, slot_ms: int) -> None:
        items = self.items
        self.used += count
        if items and items[-2] // slot_ms == now_ms // slot_ms:
            items[-2] = now_ms
            items[-1] += count
        else:
            items.append(now_ms)
            items.append(count)

    def refund(self, at_ms: int) -> None:
        """Take back a hand-out that is still in the window."""
        items = self.items
        at = 2 * bisect_left(range(0, len(items), 2), at_ms, key=items.__getitem__)
        self.used -= 1
        items[at + 1] -= 1
        if not items[at + 1]:
            del items[at : at + 2]

    def drop_until(self, until_ms: int) -> None:
        items, at = self.items, 0
        while at < len(items) and items[at] <= until_ms:
            self.used -= items[at + 1]
            at += 2
        if at:
            del items[:at]


class Rate:
    """A sliding window: at most ``count`` hand-outs in any ``window_ms``."""

    __slots__ = ("_slot_ms", "_window", "count", "window_ms")

    def __init__(self) -> None:
        self.count = self.window_ms = self._slot_ms = 0
        self._window = _Window()

    def configure(self, text: str) -> None:
        self.count, self.window_ms = parse_pace(text)
        self._slot_ms = _slot_ms(self.count, self.window_ms, _SLOTS)
        if not self.count:
            self._window = _Window()

    @property
    def memory_bytes(self) -> int:
        return _TIME_BYTES * (len(self._window.items) >> 1)

    @property
    def capacity(self) -> int:
        return max(self.count - self._window.used, 0) if self.count else NEVER

    @property
    def next_ms(self) -> int:
        """When the oldest hand-out leaves the window."""
        items = self._window.items
        return items[0] + self.window_ms if items else NEVER

    def tick(self, now_ms: int) -> None:
        self._window.drop_until(now_ms - self.window_ms)

    def charge(self, count: int, now_ms: int) -> None:
        self._window.charge(count, now_ms, self._slot_ms)

    def refund(self, at_ms: int, now_ms: int) -> None:
        """Take back a hand-out of ``at_ms``."""
        if self.count and at_ms + self.window_ms > now_ms:
            self._window.refund(at_ms)


class KeyRate:
    """A sliding window for each key that has had a hand-out within ``window_ms``."""

    __slots__ = (
        "_latest_ms", "_oldest", "_slot_ms", "_times", "_windows", "count", "window_ms"
    )  # fmt: skip

    def __init__(self) -> None:
        self.count = self.window_ms = self._slot_ms = 0
        self._windows: dict[bytes, _Window] = {}
        # A heap of each key, with a lower bound of its window's first time.
        self._oldest: list[tuple[int, bytes]] = []
        self._times = 0  # In all windows.
        self._latest_ms = 0

    def configure(self, text: str) -> None:
        self.count, self.window_ms = parse_pace(text)
        self._slot_ms = _slot_ms(self.count, self.window_ms, _KEY_SLOTS)
        if not self.count:
            self._windows, self._oldest, self._times = {}, [], 0

    @property
    def memory_bytes(self) -> int:
        return _KEY_BYTES * len(self._oldest) + _TIME_BYTES * self._times

    @property
    def next_ms(self) -> int:
        """No hand-out leaves its window before this."""
        return self._oldest[0][0] + self.window_ms if self._oldest else NEVER

    @property
    def last_ms(self) -> int:
        """When all windows are empty."""
        return self._latest_ms + self.window_ms if self._oldest else NEVER

    def capacity(self, key: bytes) -> int:
        window = self._windows.get(key)
        return self.count if window is None else self.count - window.used

    def charge(self, key: bytes, now_ms: int) -> None:
        window = self._windows.get(key)
        if window is None:
            window = self._windows[key] = _Window()
            heappush(self._oldest, (now_ms, key))
        before = len(window.items)
        window.charge(1, now_ms, self._slot_ms)
        self._times += len(window.items) - before >> 1
        self._latest_ms = now_ms

    def refund(self, key: bytes, at_ms: int, now_ms: int) -> None:
        """Take back a hand-out of ``at_ms``."""
        if self.count and at_ms + self.window_ms > now_ms:
            window = self._windows[key]
            before = len(window.items)
            window.refund(at_ms)
            self._times -= before - len(window.items) >> 1

    def slide_next(self, now_ms: int) -> bytes:
        """Drop the past hand-outs of the key that is due at ``next_ms``; return it."""
        key = self._oldest[0][1]
        window = self._windows[key]
        before = len(window.items)
        window.drop_until(now_ms - self.window_ms)
        self._times -= before - len(window.items) >> 1
        if window.items:
            heapreplace(self._oldest, (window.items[0], key))
        else:
            heappop(self._oldest)
            del self._windows[key]
            if not self._windows:
                self._windows = {}  # A dict never shrinks by itself.
        return key


class Breaker:
    """Opens after ``count`` failures in a row; then one probe may go each
    ``pause_ms``."""

    __slots__ = (
        "count", "failures", "is_open", "opened_ms", "pause_ms", "probe", "since_ms"
    )  # fmt: skip

    def __init__(self) -> None:
        self.count = self.pause_ms = self.failures = self.opened_ms = 0
        self.is_open = False
        self.since_ms = 0  # When it opened, or let the last probe go.
        self.probe: EntryID = 0  # That probe.

    def configure(self, text: str) -> None:
        self.count, self.pause_ms = parse_pace(text)

    @property
    def probe_ms(self) -> int:
        return self.since_ms + self.pause_ms

    def capacity(self, now_ms: int) -> int:
        if not self.is_open:
            return NEVER
        return 1 if now_ms >= self.probe_ms else 0

    def refund(self, id_: EntryID) -> None:
        """If the entry was the last probe, let the next one go at once."""
        if id_ == self.probe:
            self.probe, self.since_ms = 0, self.since_ms - self.pause_ms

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
        self.failures, self.is_open, self.probe = 0, False, 0
        return was_open
