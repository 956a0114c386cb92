"""Waits with a deadline, so that a fault fails a test and does not hang the run."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine
from typing import Any

WAIT_S = 30.0


class Deadline:
    """For a loop that does work while it waits: call check() in each round."""

    def __init__(self) -> None:
        self._end = time.monotonic() + WAIT_S

    def check(self) -> None:
        assert time.monotonic() < self._end, f"still waiting after {WAIT_S:g} s"


def until[T](condition: Callable[[], T]) -> T:
    """Poll until the condition is true, and return its value."""
    deadline = Deadline()
    while not (value := condition()):
        deadline.check()
        time.sleep(0.01)
    return value


def first_item[T](queue: asyncio.Queue[T], producer: Coroutine[Any, Any, None]) -> T:
    """Run an endless coroutine until it has put an item in the queue."""

    async def wait() -> T:
        running = asyncio.create_task(producer)
        try:
            return await asyncio.wait_for(queue.get(), WAIT_S)
        finally:
            running.cancel()

    return asyncio.run(wait())
