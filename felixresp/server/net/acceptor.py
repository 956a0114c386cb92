"""Accept clients on asyncio's loop.

asyncio's own server accepts clients until no descriptor is left, before any of them can
be refused. Then it logs a traceback, and starts a timer, for each place in the backlog.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from socket import socket
from typing import Any, Final

from felixresp.system.file_limit import has_spare_fds

_ACCEPTS_MAX: Final = 64  # Per listener and turn.
_PAUSE_S: Final = 0.1

Admit = Callable[[socket], None]


class Acceptor:
    """Accepts clients on listening sockets, which it owns and closes."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, accepts_max: int = _ACCEPTS_MAX
    ) -> None:
        self._loop = loop
        self._accepts_max = accepts_max
        self._listeners: dict[socket, Admit] = {}

    def add(self, listener: socket, admit: Admit) -> None:
        """Call ``admit`` for each client of a socket that listens already."""
        listener.setblocking(False)
        self._listeners[listener] = admit
        self._resume(listener)

    def close(self) -> None:
        """Stop accepting; the clients accepted so far are served."""
        while self._listeners:
            listener, _ = self._listeners.popitem()
            self._loop.remove_reader(listener)
            listener.close()

    def _resume(self, listener: socket) -> None:
        if listener in self._listeners:
            self._loop.add_reader(listener, self._accept, listener)

    def _accept(self, listener: socket) -> None:
        for _ in range(self._accepts_max):
            try:
                sock, _address = listener.accept()
            except BlockingIOError, ConnectionAbortedError:
                return
            except OSError:
                # Out of descriptors or memory, or ClientPorts has stopped the socket
                # from listening.
                self._loop.remove_reader(listener)
                self._loop.call_later(_PAUSE_S, self._resume, listener)
                return

            has_room = has_spare_fds(sock.fileno())
            try:
                self._listeners[listener](sock)
            except OSError:  # The client is gone already.
                sock.close()
            if not has_room:
                # This client is being refused. Let its descriptor be freed before the
                # next accept.
                return


class SocketTasks:
    """A task for each accepted socket. One that is cancelled closes its socket."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._tasks: set[asyncio.Task[None]] = set()

    def __len__(self) -> int:
        return len(self._tasks)

    def start(
        self, serve: Callable[[socket], Coroutine[Any, Any, None]], sock: socket
    ) -> None:
        task = self._loop.create_task(serve(sock))
        self._tasks.add(task)
        task.add_done_callback(partial(self._on_done, sock))

    def cancel(self) -> None:
        for task in self._tasks:
            task.cancel()

    def _on_done(self, sock: socket, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if task.cancelled():  # Possibly before the task started.
            sock.close()
