"""Decide when a stream's acks and nacks are sent: with its next poll, or at once."""

from __future__ import annotations

import asyncio
from collections import deque

LINGER_S = 0.008  # An ack usually waits this long to share a poll's round trip.


class Unsent[T]:
    """The acks and nacks that wait for a request.

    In a backlog a poll follows soon and does not block, so they share its round trip
    and its fsync. Otherwise they are due at once.
    """

    def __init__(self, linger_s: float) -> None:
        self._linger_s = linger_s
        self.expects_poll = False
        self._items: deque[T] = deque()
        self._is_due = asyncio.Event()
        self._linger: asyncio.TimerHandle | None = None
        self._has_woken_loop = False

    def add(self, item: T) -> None:
        self._items.append(item)
        self._plan()

    def add_threadsafe(self, item: T, loop: asyncio.AbstractEventLoop) -> None:
        """Add from another thread. The loop is woken once for each batch."""
        self._items.append(item)
        if not self._has_woken_loop:
            self._has_woken_loop = True
            loop.call_soon_threadsafe(self._plan)

    def put_back(self, items: list[T]) -> None:
        """Make items due again, after their request has failed."""
        self._items.extendleft(reversed(items))
        self._is_due.set()

    def expect_poll(self, *, is_expected: bool) -> None:
        """Say whether a poll will soon take the items along."""
        self.expects_poll = is_expected
        self._plan()

    def begin_linger(self) -> None:
        """Begin to wait for the poll, so that no other thread must wake the loop."""
        self._has_woken_loop = True
        self._plan()

    def hurry(self) -> None:
        """Make the items due, although a poll is expected."""
        self._is_due.set()

    async def wait_until_due(self) -> None:
        await self._is_due.wait()
        self._is_due.clear()

    def take(self) -> list[T]:
        if self._linger:
            self._linger.cancel()
            self._linger = None

        # Clear the flag first, so that an item that comes meanwhile wakes the loop.
        self._has_woken_loop = False
        return [self._items.popleft() for _ in range(len(self._items))]

    def _plan(self) -> None:
        """Make the items due, now or after the linger. Once another thread has woken
        the loop, it adds further items silently, so a ``take`` must follow."""
        if not self.expects_poll and self._items:
            self._is_due.set()
        elif not self._linger and (self._items or self._has_woken_loop):
            loop = asyncio.get_running_loop()
            self._linger = loop.call_later(self._linger_s, self._is_due.set)
