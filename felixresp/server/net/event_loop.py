"""The addresses listened on, and asyncio's loop, past which the clients' turns go.

A pass of asyncio's loop costs more than a small command. So the sockets wait in its
place, and have their turns, until asyncio itself has something to do: a timer that is
due, a call that someone asked for, a descriptor of its own.

asyncio resolves and binds the addresses. Where there is an epoll, and the loop is ours,
the sockets are then served by our own turns; elsewhere by asyncio's transports.
"""

from __future__ import annotations

import asyncio
import selectors
from collections.abc import Callable, Sequence
from contextvars import Context
from socket import socket
from typing import TYPE_CHECKING, TypeVarTuple, cast

from felixresp.clock import seconds
from felixresp.config import Settings
from felixresp.server.net.epoll import AVAILABLE, Sockets
from felixresp.server.net.hosts import hosts

if TYPE_CHECKING:
    from felixresp.server.server import Server


_Args = TypeVarTuple("_Args")


class Loop(asyncio.SelectorEventLoop):
    """Tells the sockets what asyncio is asked for."""

    time = staticmethod(seconds)  # The base has the same, for a call more.

    def __init__(self) -> None:
        self.selector = Selector()
        super().__init__(self.selector)

    def call_soon(
        self,
        callback: Callable[[*_Args], object],
        *args: *_Args,
        context: Context | None = None,
    ) -> asyncio.Handle:
        self.selector.ask()
        return super().call_soon(callback, *args, context=context)

    def call_at(
        self,
        when: float,
        callback: Callable[[*_Args], object],
        *args: *_Args,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        self.selector.ask()
        return super().call_at(when, callback, *args, context=context)


class Selector(selectors.DefaultSelector):
    """What asyncio waits with; where there are sockets, they do."""

    sockets: Sockets | None = None

    def ask(self) -> None:
        """asyncio has something to do, or another timer."""
        if self.sockets is not None:
            self.sockets.asked = True

    def select(
        self, timeout: float | None = None
    ) -> list[tuple[selectors.SelectorKey, int]]:
        if self.sockets is None:
            return super().select(timeout)
        return super().select(0) if self.sockets.run_turns(timeout) else []


async def bind(settings: Settings, port: int) -> list[socket]:
    """The addresses are taken; nobody is listened to yet. Raises OSError."""
    loop = asyncio.get_running_loop()
    at = hosts(settings.bind)
    bound = await loop.create_server(asyncio.Protocol, at, port, start_serving=False)
    sockets = [sock.dup() for sock in bound.sockets]
    bound.close()
    return sockets


def backlog(settings: Settings) -> int:
    """At least 1: asyncio also takes it as how many to accept at a time."""
    return max(settings.tcp_backlog, 1)


class Listener:
    """The server makes a connection for each client."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._bound: list[asyncio.Server] = []
        self._sockets: Sockets | None = None
        self._caught_up_ms = 0

    async def open(self, sockets: Sequence[socket]) -> None:
        """Serve who comes to these, which are bound."""
        loop = asyncio.get_running_loop()
        length = backlog(self._server.settings)
        if AVAILABLE and isinstance(loop, Loop):
            for sock in sockets:
                sock.listen(length)
            self._sockets = Sockets(loop, self._server)
            self._sockets.listen(sockets)
            return
        # A connection has the methods of a protocol, but not that base: it is not
        # compiled, and would make the connection slow.
        make_protocol = cast(
            Callable[[], asyncio.Protocol], self._server.make_connection
        )
        for sock in sockets:
            served = await loop.create_server(make_protocol, sock=sock, backlog=length)
            self._bound.append(served)

    def catch_up(self, now_ms: int) -> int:
        """Serve what had arrived by now; the time until which that is done. asyncio's
        transports read between two rings of a timer: for them it is the last call's."""
        if self._sockets is not None:
            return self._sockets.catch_up(now_ms)
        caught_up_ms, self._caught_up_ms = self._caught_up_ms, now_ms
        return caught_up_ms

    @property
    def idle_ms(self) -> int | None:
        """The loop had nothing to do for so long; None where asyncio has the waits."""
        return None if self._sockets is None else self._sockets.idle_ms

    def stop(self) -> None:
        """No new clients; the others stay."""
        for bound in self._bound:
            bound.close()
        if self._sockets is not None:
            self._sockets.stop_listening()

    def close(self) -> None:
        self.stop()
        if self._sockets is not None:
            self._sockets.close()
