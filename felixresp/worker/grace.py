"""Limit how long a stopping worker waits for the server."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

_CHECK_S = 0.25


class Stopped(Exception):
    """The worker is stopping, and the server did not reply within the grace period."""


class GracePeriods:
    """Checks for a stop with one timer, however many requests are waiting."""

    def __init__(self, is_stopping: Callable[[], bool]) -> None:
        self._is_stopping = is_stopping
        # The grace period of each waiting request, by the timeout that can end it.
        self._grace_s: dict[asyncio.Timeout, float] = {}
        self._timer: asyncio.TimerHandle | None = None

    async def wait[T](self, request: Awaitable[T], grace_s: float) -> T:
        """Await a request. Raise Stopped if it outlasts a stop by ``grace_s``."""
        limit = asyncio.timeout(None)
        self._grace_s[limit] = grace_s
        if self._timer is None:
            self._check_later()

        try:
            async with limit:
                return await request
        except TimeoutError:
            if not limit.expired():
                raise
            msg = "the worker stops, and the server does not answer"
            raise Stopped(msg) from None
        finally:
            del self._grace_s[limit]
            if self._timer and not self._grace_s:
                self._timer.cancel()
                self._timer = None

    def _check_later(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(_CHECK_S, self._check)

    def _check(self) -> None:
        self._check_later()
        if self._is_stopping():
            # Count from the previous check: the stop, or a request that began after the
            # stop, has come since then.
            last_check = asyncio.get_running_loop().time() - _CHECK_S
            for limit, grace_s in self._grace_s.items():
                if limit.when() is None:
                    limit.reschedule(last_check + grace_s)
