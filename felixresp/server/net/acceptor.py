"""Accept clients for asyncio's transports.

asyncio's own server takes every descriptor before a client can be refused. Then it logs
a traceback, and starts a timer, for each place in the backlog.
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

Serve = Callable[[socket], Coroutine[Any, Any, None]]


class Acceptor:
    """Runs a task for each client. It owns the listening sockets."""

    def __init__(self) -> None:
        self._listeners: dict[socket, Serve] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def listen(self, listener: socket, backlog: int, serve: Serve) -> None:
        listener.setblocking(False)
        listener.listen(backlog)
        self._listeners[listener] = serve
        self._resume(listener)

    def close(self) -> None:
        """Stop accepting; the clients accepted so far are served."""
        while self._listeners:
            listener, _ = self._listeners.popitem()
            asyncio.get_running_loop().remove_reader(listener)
            listener.close()

    def _resume(self, listener: socket) -> None:
        if listener in self._listeners:
            asyncio.get_running_loop().add_reader(listener, self._accept, listener)

    def _accept(self, listener: socket) -> None:
        loop = asyncio.get_running_loop()
        for _ in range(_ACCEPTS_MAX):
            try:
                sock, _address = listener.accept()
            except (BlockingIOError, ConnectionAbortedError):
                return
            except OSError:  # Out of descriptors or buffer memory.
                loop.remove_reader(listener)
                loop.call_later(_PAUSE_S, self._resume, listener)
                return
            task = loop.create_task(self._listeners[listener](sock))
            self._tasks.add(task)
            task.add_done_callback(partial(self._on_done, sock))
            if not has_spare_fds(sock.fileno()):
                return  # It will be refused: let its descriptor be freed first.

    def _on_done(self, sock: socket, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if task.cancelled():  # Possibly before the task started.
            sock.close()
