"""A client that another server may have passed on.

Then its first line tells who it is, and has the secret that only servers know which
share their store.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from felixresp.commands.ports import PortKind
from felixresp.server.net.connection import Connection

if TYPE_CHECKING:
    from felixresp.server.server import Server

_MARK: Final = b"\0felixresp "  # No request begins like this.
_LINE_BYTES_MAX: Final = 256
GREETING: Final = b"+\r\n"  # The owner answers the first line with it.


def introduce(
    secret: str, address: bytes, port_kind: PortKind, here: bytes, node: str
) -> bytes:
    """The door is that of the server that passes the client on, which it reached
    ``here``; ``node`` is that server's ID."""
    words = address, port_kind.value.encode(), here, node.encode()
    return _mark(secret) + b" ".join(words) + b"\r\n"


def is_introduced(data: bytes) -> bool:
    return data.startswith(_MARK)


def _mark(secret: str) -> bytes:
    return _MARK + secret.encode() + b" "


class RelayedConnection(Connection):
    def __init__(self, server: Server, secret: str) -> None:
        super().__init__(server)
        self._mark = _mark(secret)
        self._first: bytes | None = b""  # What came, until it is known who it is.

    def data_received(self, data: bytes, began_ns: int = 0) -> None:
        if self._first is not None:
            data = self._first + data
            if data[: len(self._mark)] == self._mark[: len(data)]:
                line, end, rest = data.partition(b"\r\n")
                if not end and len(data) < _LINE_BYTES_MAX:
                    self._first = data
                    return
                self._learn(*line[len(self._mark) :].split(b" "))
                self.output.put(GREETING)
                self.output.flush()
                data = rest
            self._first, began_ns = None, 0
            self.enforce_protected_mode()
            if not data:
                return
        super().data_received(data, began_ns)

    def enforce_protected_mode(self) -> None:
        """It is not known at first who it is."""
        if self._first is None:
            super().enforce_protected_mode()

    def _learn(
        self, address: bytes, port_kind: bytes, here: bytes, node: bytes
    ) -> None:
        self.address, self.port_kind = address, PortKind(port_kind.decode())
        self.choose_path()
        if node.decode() == self._server.run_id:
            self.local_address = here  # It waited there until this was the owner.
        else:
            self.relayed = node.decode()
            self.redirected = self.port_kind is PortKind.CLUSTER
