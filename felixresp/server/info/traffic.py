"""Network byte totals for INFO."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from felixresp.server.net.connection import Connection


class Traffic:
    """The bytes received and sent, which connections and their sockets add up here."""

    def __init__(self) -> None:
        self.received_bytes = self.sent_bytes = 0
        # Connections on asyncio's transports. asyncio does not report when it sends, so
        # totals() asks each of them.
        self.on_asyncio: set[Connection] = set()
        self.closed_for_input = 0  # Clients closed for client-query-buffer-limit.

    def totals(self) -> tuple[int, int]:
        """The bytes received, and those sent."""
        sent = sum(connection.sent_bytes for connection in self.on_asyncio)
        return self.received_bytes, self.sent_bytes + sent

    def add_closed(self, connection: Connection) -> None:
        """Keep the total of a connection that has closed."""
        if connection in self.on_asyncio:
            self.on_asyncio.remove(connection)
            self.sent_bytes += connection.sent_bytes

    def clear(self) -> None:
        """Reset the totals, without touching the connections' own counters."""
        self.sent_bytes -= self.totals()[1]
        self.received_bytes = self.closed_for_input = 0
