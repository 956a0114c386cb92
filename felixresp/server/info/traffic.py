"""Network byte totals for INFO.

Each connection counts its own bytes; this adds those of closed connections.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from felixresp.server.net.connection import Connection


class Traffic:
    """``connections`` returns the open connections."""

    def __init__(self, connections: Callable[[], Sequence[Connection]]) -> None:
        self._connections = connections
        self._closed_received_bytes = self._closed_sent_bytes = 0
        self.closed_for_input = 0  # Clients closed for client-query-buffer-limit.

    def totals(self) -> tuple[int, int]:
        """The bytes received, and those sent."""
        received, sent = self._closed_received_bytes, self._closed_sent_bytes
        for connection in self._connections():
            received += connection.received_bytes
            sent += connection.sent_bytes
        return received, sent

    def add_closed(self, connection: Connection) -> None:
        """Keep the totals of a connection that has closed."""
        self._closed_received_bytes += connection.received_bytes
        self._closed_sent_bytes += connection.sent_bytes

    def clear(self) -> None:
        """Reset the totals, without touching the connections' own counters."""
        received, sent = self.totals()
        self._closed_received_bytes -= received
        self._closed_sent_bytes -= sent
        self.closed_for_input = 0
