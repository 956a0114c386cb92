"""The asyncio event loop, with the epoll loop plugged in as its selector.

One pass of asyncio's loop costs more than a small command. So the epoll loop waits in
its place and runs client turns until asyncio itself has work: a due timer, a scheduled
callback, or a descriptor of its own.

asyncio resolves and binds the addresses. If epoll is available and the loop is ours,
epoll.py serves the sockets; otherwise asyncio's transports do.
"""

from __future__ import annotations

import asyncio
import selectors
from collections.abc import Awaitable, Callable, Sequence
from contextvars import Context
from functools import partial
from socket import socket
from typing import TYPE_CHECKING, Any, Protocol, cast

from felixresp.clock import seconds
from felixresp.config import Settings
from felixresp.server.net.acceptor import Acceptor, SocketTasks
from felixresp.server.net.epoll import AVAILABLE, Sockets
from felixresp.server.net.hosts import hosts
from felixresp.storage.postgresql.connection.resolver import ResolvingLoop
from felixresp.system.base_loop import drop_tracebacks

if TYPE_CHECKING:
    from felixresp.commands.context import Client
    from felixresp.server.net.connection import Connection
    from felixresp.server.server import Server


class Turns(Protocol):
    """An epoll loop: the server's, or a router's. See Sockets."""

    wakeup_requested: bool

    def run_turns(self, timeout_s: float | None) -> bool: ...


async def _without_cycle[T](operation: Awaitable[T]) -> T:
    """Await a socket operation, and drop the traceback if it fails.

    The traceback refers to the future that holds the error: a reference cycle.
    """
    try:
        return await operation
    except OSError as error:
        drop_tracebacks(error)
        raise


class Loop(ResolvingLoop):
    """An event loop that interrupts the epoll loop when a callback is scheduled."""

    time = staticmethod(seconds)  # Same as the base class's, with one call less.

    def __init__(self) -> None:
        self.selector = Selector()
        super().__init__(self.selector)

    def call_soon[*Args](
        self,
        callback: Callable[[*Args], object],
        *args: *Args,
        context: Context | None = None,
    ) -> asyncio.Handle:
        self.selector.request_wakeup()
        return super().call_soon(callback, *args, context=context)

    def call_at[*Args](
        self,
        when: float,
        callback: Callable[[*Args], object],
        *args: *Args,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        self.selector.request_wakeup()
        return super().call_at(when, callback, *args, context=context)

    async def sock_recv(self, sock: socket, n: int) -> bytes:
        return await _without_cycle(super().sock_recv(sock, n))

    async def sock_sendall(self, sock: socket, data: Any) -> None:
        await _without_cycle(super().sock_sendall(sock, data))


class Selector(selectors.DefaultSelector):
    """asyncio's selector. Once ``sockets`` is set, it runs turns while waiting."""

    sockets: Turns | None = None

    def request_wakeup(self) -> None:
        """Make the epoll loop return: asyncio has a new callback or timer."""
        if self.sockets is not None:
            self.sockets.wakeup_requested = True

    def select(
        self, timeout: float | None = None
    ) -> list[tuple[selectors.SelectorKey, int]]:
        if self.sockets is None:
            return super().select(timeout)
        return super().select(0) if self.sockets.run_turns(timeout) else []


async def bind(settings: Settings, port: int) -> list[socket]:
    """Bind ``port`` on every address, without listening yet. Raises OSError."""
    loop = asyncio.get_running_loop()
    addresses = hosts(settings.bind)
    bound = await loop.create_server(
        asyncio.Protocol, addresses, port, start_serving=False
    )
    sockets = [sock.dup() for sock in bound.sockets]
    bound.close()
    return sockets


def backlog(settings: Settings) -> int:
    """The listen backlog. At least 1: systems differ in what 0 means."""
    return max(settings.tcp_backlog, 1)


class Listener:
    """Accepts clients for the server, with epoll or with asyncio's transports."""

    def __init__(self, server: Server) -> None:
        self._server = server
        loop = asyncio.get_running_loop()
        self._acceptor, self._tasks = Acceptor(loop), SocketTasks(loop)
        self._sockets: Sockets | None = None
        self._caught_up_ms = 0

    async def open(self, sockets: Sequence[socket]) -> None:
        """Start accepting clients on these bound sockets."""
        loop = asyncio.get_running_loop()
        for sock in sockets:
            sock.listen(backlog(self._server.settings))

        if AVAILABLE and isinstance(loop, Loop):
            self._sockets = Sockets(loop, self._server)
            self._sockets.listen(sockets)
            return
        for sock in sockets:
            self._acceptor.add(sock, partial(self._tasks.start, self._admit))

    async def _admit(self, sock: socket) -> None:
        loop = asyncio.get_running_loop()
        # Connection implements asyncio.Protocol but does not inherit from it: a base
        # class that is not compiled would make it slow.
        make_protocol = cast(
            Callable[[], asyncio.Protocol], self._server.make_connection
        )
        try:
            await loop.connect_accepted_socket(make_protocol, sock)
        except OSError:  # The client is gone already.
            sock.close()

    def catch_up(self, now_ms: int) -> int:
        """Serve the input that arrived before ``now_ms``; return the time up to which
        all input has been served. asyncio's transports read between two timer
        callbacks, so for them that is the time of the previous call."""
        if self._sockets is not None:
            return self._sockets.catch_up(now_ms)
        caught_up_ms, self._caught_up_ms = self._caught_up_ms, now_ms
        return caught_up_ms

    def buffer_input(self, caller: Client) -> Sequence[Connection]:
        """Accept clients and read input during a script; return the connections that
        have input. asyncio's transports cannot be read then, so they give none."""
        return () if self._sockets is None else self._sockets.buffer_input(caller)

    @property
    def idle_ms(self) -> int | None:
        """Total time spent waiting for events; None with asyncio's transports."""
        return None if self._sockets is None else self._sockets.idle_ms

    def stop(self) -> None:
        """Stop accepting; existing connections stay open."""
        self._acceptor.close()
        if self._sockets is not None:
            self._sockets.stop_listening()

    def close(self) -> None:
        self.stop()
        if self._sockets is not None:
            self._sockets.close()
