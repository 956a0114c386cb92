"""Open the links of many clients to one primary, a few at a time.

Handshakes that all run at once end together, too late for every client's timeout. And
thousands of retries at a dead primary would take the CPU that the takeover needs.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

_OPENING_MAX: Final = 64  # Well below the primary's default tcp-backlog.
# TLS handshakes are limited by the CPU, so more at once only delay the first ones.
_OPENING_TLS_MAX: Final = 16
_QUEUED_S: Final = 60.0


class LinkQueue:
    """The clients that wait for a link. ``maxclients`` limits their number."""

    def __init__(self, *, has_tls: bool) -> None:
        self._opening = asyncio.Semaphore(_OPENING_TLS_MAX if has_tls else _OPENING_MAX)
        self._answered_s = 0.0

    def note_answer(self) -> None:
        """Note that the primary has answered a link, so it is worth waiting for."""
        self._answered_s = asyncio.get_running_loop().time()

    async def run[T](self, connect: Callable[[], Awaitable[T]], hold_s: float) -> T:
        """Call ``connect`` in order of arrival. Raises TimeoutError after ``hold_s``,
        counted from now, or from the last answer to a link that was ahead."""
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        # If the primary is silent, the links ahead time out first and make room.
        async with asyncio.timeout(_QUEUED_S) as timeout, self._opening:
            timeout.reschedule(max(began_s, self._answered_s) + hold_s)
            return await connect()
