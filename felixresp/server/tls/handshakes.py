"""Clients that come with TLS, until they have shaken hands: then each is a connection.

Before that one is no more than a socket, which waits for a few seconds.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from socket import socket
from typing import TYPE_CHECKING, Final

from felixresp.server.tls.certificates import Certificates
from felixresp.server.tls.session import TLSSession
from felixresp.system.file_limit import has_spare_fds

if TYPE_CHECKING:
    from felixresp.server.server import Server

HANDSHAKE_S: Final = 10.0
PIECE_BYTES: Final = 16 * 1024


class Handshakes:
    """``admit`` is given each that has shaken hands."""

    def __init__(
        self,
        server: Server,
        certificates: Certificates,
        admit: Callable[[socket, TLSSession], object],
    ) -> None:
        self._server = server
        self._certificates = certificates
        self._admit = admit
        self._under_way: set[asyncio.Task[None]] = set()

    def take(self, sock: socket) -> None:
        """As many at once as may be connected; it cannot be told to more of them."""
        server = self._server
        crowded = len(self._under_way) >= server.settings.maxclients
        if crowded or not has_spare_fds(sock.fileno()):
            server.connections_rejected += 1
            sock.close()
            return
        task = asyncio.get_running_loop().create_task(self._shake(sock))
        self._under_way.add(task)
        task.add_done_callback(partial(self._end, sock))

    def close(self) -> None:
        for task in self._under_way:
            task.cancel()

    def _end(self, sock: socket, task: asyncio.Task[None]) -> None:
        self._under_way.discard(task)
        if task.cancelled():  # Perhaps before it began.
            sock.close()

    async def _shake(self, sock: socket) -> None:
        loop = asyncio.get_running_loop()
        receive = partial(loop.sock_recv, sock, PIECE_BYTES)
        send = partial(loop.sock_sendall, sock)
        try:
            async with asyncio.timeout(HANDSHAKE_S):
                tls = await self._certificates.welcome(receive, send)
        except OSError:  # A timeout is one, too.
            sock.close()
        else:
            self._admit(sock, tls)
