"""The primary's side of a connection that a standby may be proxying.

A proxied connection starts with a preamble line that identifies the client. The line
carries a secret known only to servers that share the store.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from felixresp.commands.ports import PortKind
from felixresp.server.net.connection import Connection

if TYPE_CHECKING:
    from felixresp.server.server import Server

_MARK: Final = b"\0felixresp "  # No request begins like this.
_LINE_BYTES_MAX: Final = 256
GREETING: Final = b"+\r\n"  # The primary's reply to the preamble.


def make_preamble(
    secret: str, address: bytes, port_kind: PortKind, here: bytes, node: str
) -> bytes:
    """The preamble for the client at ``address``. ``port_kind`` and ``here`` describe
    where it connected to the standby; ``node`` is the standby's ID."""
    fields = address, port_kind.value.encode(), here, node.encode()
    return _mark(secret) + b" ".join(fields) + b"\r\n"


def has_preamble(data: bytes) -> bool:
    return data.startswith(_MARK)


def _mark(secret: str) -> bytes:
    return _MARK + secret.encode() + b" "


class RelayedConnection(Connection):
    def __init__(self, server: Server, secret: str) -> None:
        super().__init__(server)
        self._mark = _mark(secret)
        # Input buffered until the client is identified.
        self._first: bytes | None = b""

    def data_received(self, data: bytes, began_ns: int = 0) -> None:
        if self._first is not None:
            data = self._first + data
            if data[: len(self._mark)] == self._mark[: len(data)]:
                line, end, rest = data.partition(b"\r\n")
                if not end and len(data) < _LINE_BYTES_MAX:
                    self._first = data
                    return
                self._apply_preamble(*line[len(self._mark) :].split(b" "))
                self.output.put(GREETING)
                self.output.flush()
                data = rest
            self._first, began_ns = None, 0
            self.enforce_protected_mode()
            if not data:
                return
        super().data_received(data, began_ns)

    def enforce_protected_mode(self) -> None:
        """Enforce protected-mode only once the real client address is known."""
        if self._first is None:
            super().enforce_protected_mode()

    def _apply_preamble(
        self, address: bytes, port_kind: bytes, here: bytes, node: bytes
    ) -> None:
        self.address, self.port_kind = address, PortKind(port_kind.decode())
        self.choose_path()
        if node.decode() == self._server.run_id:
            self.local_address = here  # It waited there until this server took over.
        else:
            self.relayed = node.decode()
            self.redirected = self.port_kind is PortKind.CLUSTER
