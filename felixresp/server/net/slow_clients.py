"""Who is closed for what it does not read, as Redis's client-output-buffer-limit says.

A client is closed once the hard limit of its class waits for it, or the soft one for
as many seconds as that allows. The operator is told, since the client cannot be. Who
has not signed in is closed for anything that no socket holds, and may not fill the log.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from felixresp.clock import SystemClock
from felixresp.config import Settings, output_limits
from felixresp.log import log_line

if TYPE_CHECKING:
    from felixresp.server.net.connection import Connection

# So much may always wait. In Redis it is a buffer that no limit counts.
FREE_BYTES: Final = 16 * 1024
_STRANGERS_TOLD_MS: Final = 60_000  # They are logged once a minute at most.


class OutputLimits:
    """``closed`` counts them."""

    def __init__(
        self, settings: Settings, clock: SystemClock, loop: asyncio.AbstractEventLoop
    ) -> None:
        self._settings = settings
        self._clock = clock
        self._loop = loop
        self.closed = 0
        self._strangers_told_ms = 0

    def is_over(self, connection: Connection, size_bytes: int) -> bool:
        """Whether the client is to be closed when so much waits for it."""
        if connection.unauthenticated:
            return connection.output.unread_bytes > FREE_BYTES
        hard_bytes, soft_bytes, seconds = self._limits(connection)
        if hard_bytes and size_bytes >= hard_bytes:
            return True
        if not soft_bytes or size_bytes < soft_bytes:
            connection.soft_limit_since_ms = 0
        elif not connection.soft_limit_since_ms:
            since_ms = connection.soft_limit_since_ms = self._clock.now_ms()
            # As in Redis, the last second has to be over.
            self._loop.call_later(seconds + 1, self._look_again, connection, since_ms)
        return False

    def close(self, connection: Connection, size_bytes: int) -> None:
        """Drop the client, and what waits for it."""
        if connection.unauthenticated:
            self._tell_strangers()
        else:
            kind = _kind(connection)
            self.tell(connection, size_bytes, f"client-output-buffer-limit {kind}")
        connection.cut_off()

    def tell(self, connection: Connection, size_bytes: int, setting: str) -> None:
        """The client is closed for this setting."""
        self.closed += 1
        log_line(
            f"client {connection.id} at {connection.address.decode()} is closed:"
            f" {size_bytes} bytes wait for it to read, too many for {setting}"
        )

    def _tell_strangers(self) -> None:
        self.closed += 1
        now_ms = self._clock.now_ms()
        if now_ms >= self._strangers_told_ms + _STRANGERS_TOLD_MS:
            self._strangers_told_ms = now_ms
            log_line("clients are closed that have not signed in and do not read")

    def _look_again(self, connection: Connection, since_ms: int) -> None:
        """The seconds of the soft limit are over."""
        if connection.closing or connection.soft_limit_since_ms != since_ms:
            return
        connection.soft_limit_since_ms = 0
        size_bytes = connection.output.size_bytes()
        if size_bytes >= self._limits(connection)[1] > 0:
            self.close(connection, size_bytes)

    def _limits(self, connection: Connection) -> tuple[int, int, int]:
        limits = output_limits(self._settings.client_output_buffer_limit)
        return limits[_kind(connection)]


def _kind(connection: Connection) -> str:
    return "normal" if connection.subscriptions is None else "pubsub"
