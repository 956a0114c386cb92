"""TLS handshakes of newly accepted clients.

Until its handshake completes, a client is only a socket with a timeout of a few
seconds. Then it becomes a connection.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from socket import MSG_DONTWAIT, MSG_PEEK, socket
from typing import TYPE_CHECKING, Final

from felixresp.server.net.acceptor import SocketTasks
from felixresp.server.tls.certificates import HANDSHAKE_S, Certificates
from felixresp.server.tls.polled_handshakes import PolledHandshakes
from felixresp.server.tls.session import TLSSession
from felixresp.system.file_limit import has_spare_fds

if TYPE_CHECKING:
    from felixresp.server.server import Server

_CHUNK_BYTES: Final = 16 * 1024


async def accept_tls(certificates: Certificates, sock: socket) -> TLSSession:
    """Run the server side of a handshake on a non-blocking socket. Raises OSError."""
    loop = asyncio.get_running_loop()
    receive = partial(loop.sock_recv, sock, _CHUNK_BYTES)
    send = partial(loop.sock_sendall, sock)
    has_left = partial(_has_left, sock)
    return await certificates.accept(receive, send, has_left)


def _has_left(sock: socket) -> bool:
    try:
        return not sock.recv(1, MSG_PEEK | MSG_DONTWAIT)
    except OSError as error:
        return not isinstance(error, BlockingIOError)


class Handshakes:
    """The pending handshakes. ``admit`` is called for each one that succeeds."""

    def __init__(
        self,
        server: Server,
        certificates: Certificates,
        admit: Callable[[socket, TLSSession], object],
    ) -> None:
        self._server = server
        self._certificates = certificates
        self._admit = admit
        self._pending = SocketTasks(asyncio.get_running_loop())
        self.polled = PolledHandshakes(certificates, admit, HANDSHAKE_S)

    def start(self, sock: socket, *, in_script: bool = False) -> None:
        """Start a handshake. With maxclients of them pending, just close the socket: an
        error reply cannot be sent without TLS."""
        server = self._server
        pending = len(self._pending) + len(self.polled)
        if pending >= server.settings.maxclients or not has_spare_fds(sock.fileno()):
            server.connections_rejected += 1
            server.refusal_log.too_many(server.connected + pending)
            sock.close()
            return

        if in_script:
            self.polled.start(sock)
            return
        self._pending.start(self._handshake, sock)

    def close(self) -> None:
        self.polled.close()
        self._pending.cancel()

    async def _handshake(self, sock: socket) -> None:
        try:
            tls = await accept_tls(self._certificates, sock)
        except OSError:  # Includes TimeoutError.
            sock.close()
        else:
            self._admit(sock, tls)
