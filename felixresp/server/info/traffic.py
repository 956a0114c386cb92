"""The bytes that came from clients and went to them.

Each connection counts its own. Here is the rest: those of clients that are gone.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from felixresp.server.net.connection import Connection


class Traffic:
    """``connections`` gives those that are there now."""

    def __init__(self, connections: Callable[[], Iterable[Connection]]) -> None:
        self._connections = connections
        self._gone_received_bytes = self._gone_sent_bytes = 0
        self.closed_for_input = (
            0  # So many were closed, as too much of their input waited.
        )

    @property
    def received_bytes(self) -> int:
        here = sum(connection.received_bytes for connection in self._connections())
        return self._gone_received_bytes + here

    @property
    def sent_bytes(self) -> int:
        here = sum(connection.sent_bytes for connection in self._connections())
        return self._gone_sent_bytes + here

    def keep(self, connection: Connection) -> None:
        """The connection is gone, but not what it had counted."""
        self._gone_received_bytes += connection.received_bytes
        self._gone_sent_bytes += connection.sent_bytes

    def clear(self) -> None:
        """Count from here on, though the connections go on with their own numbers."""
        self._gone_received_bytes -= self.received_bytes
        self._gone_sent_bytes -= self.sent_bytes
        self.closed_for_input = 0
