"""What INFO can learn only by visiting all connections."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

from felixresp.server.net.client_info import argument_bytes, idle_bytes, query_bytes

if TYPE_CHECKING:
    from felixresp.server.net.connection import Connection
    from felixresp.server.server import Server

_FEW_CLIENTS: Final = 100
_SAMPLE_MS: Final = 1000


def count_blocked(server: Server) -> int:
    if server.pause is None:
        return server.waiters.count
    return sum(client.blocked for client in server.connections())


def count_watching(server: Server) -> int:
    if not server.dataset.keyspace.watches.versions:
        return 0
    return sum(bool(client.watched) for client in server.connections())


class ClientBuffers:
    """The clients' memory, and their largest buffers.

    With many clients these are measured at most once a second, as some libraries send
    INFO whenever they connect.
    """

    def __init__(self) -> None:
        self.input_max = self.output_max = self.total_bytes = 0
        self._valid_until_ms = 0

    def update(
        self, connections: Callable[[], Sequence[Connection]], now_ms: int
    ) -> None:
        if now_ms < self._valid_until_ms:
            return
        clients = connections()
        if len(clients) > _FEW_CLIENTS:
            self._valid_until_ms = now_ms + _SAMPLE_MS

        self.input_max = self.output_max = 0
        self.total_bytes = len(clients) * idle_bytes(clients[0]) if clients else 0
        for client in clients:
            self._add(client)

    def _add(self, client: Connection) -> None:
        input_bytes = query_bytes(client, running=False)
        output_bytes = client.output.size_bytes()
        self.input_max = max(self.input_max, input_bytes)
        self.output_max = max(self.output_max, output_bytes)
        self.total_bytes += input_bytes + output_bytes + argument_bytes(client)
