"""Network byte totals for INFO.

Each connection counts its own bytes; this adds those of closed connections.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from felixresp.server.net.connection import Connection


class Traffic:
    """``connections`` returns the open connections."""

    def __init__(self, connections: Callable[[], Iterable[Connection]]) -> None:
        self._connections = connections
        self._closed_received_bytes = self._closed_sent_bytes = 0
        self.closed_for_input = 0  # Clients closed for client-query-buffer-limit.

    @property
    def received_bytes(self) -> int:
        live = sum(connection.received_bytes for connection in self._connections())
        return self._closed_received_bytes + live

    @property
    def sent_bytes(self) -> int:
        live = sum(connection.sent_bytes for connection in self._connections())
        return self._closed_sent_bytes + live

    def add_closed(self, connection: Connection) -> None:
        """Keep the totals of a connection that has closed."""
        self._closed_received_bytes += connection.received_bytes
        self._closed_sent_bytes += connection.sent_bytes

    def clear(self) -> None:
        """Reset the totals, without touching the connections' own counters."""
        self._closed_received_bytes -= self.received_bytes
        self._closed_sent_bytes -= self.sent_bytes
        self.closed_for_input = 0
