"""A server on a thread of this process, with access to its state.

``look`` runs a function on the server's event loop, between two iterations, and
``until`` polls one. ``stopped`` blocks the loop while a test sends, so that all
requests arrive together.
"""

from __future__ import annotations

import asyncio
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from felixresp.clock import SystemClock
from felixresp.config import Settings, Value
from felixresp.server.net.event_loop import Loop, bind
from felixresp.server.server import Server
from felixresp.server.tls.certificates import Certificates
from felixresp.shard_map import OwnShard
from felixresp.storage.base import Store
from felixresp.storage.local.disk import Disk
from felixresp.storage.local.store import JournalStore
from tests.support.memory_store import Deferred, MemoryStore
from tests.support.waiting import WAIT_S, Deadline
from tests.support.wire import Lost, Wire


def journal_store(
    directory: Path, disk: Disk | None = None, /, **settings: Value
) -> JournalStore:
    """With small segments: each is filled with zeros ahead of its use."""
    small = Settings(journal_segment_bytes=1 << 20, **settings)
    return JournalStore(directory, small, disk)


def _memory(_: Path) -> MemoryStore:
    return MemoryStore(Settings())


def _late(_: Path) -> MemoryStore:
    return MemoryStore(Settings(), deferred=Deferred(ticks=2))


STORES: dict[str, Callable[[Path], JournalStore | MemoryStore]] = {
    "journal": journal_store,
    "memory": _memory,
    "memory late": _late,
}


class Peer(Wire):
    """A client that can check for a reply without blocking."""

    def has_reply(self) -> bool:
        """Bytes, or the end, are there to be read now."""
        try:
            return bool(self._connection.can_read(timeout=0))
        except Lost:
            return True


class RunningServer:
    def __init__(
        self,
        store: Store,
        clock: SystemClock | None = None,
        shard: OwnShard | None = None,
        /,
        **settings: Value,
    ) -> None:
        self._shard = shard
        self._settings = Settings(port=0, **settings)
        self._clock = clock or SystemClock()
        self._store = store
        self._ready = threading.Event()
        self._loop = Loop()
        self._thread = threading.Thread(target=self._run)
        self._wires: list[Any] = []
        self._killed = False
        self.deaths: list[str] = []  # Fatal errors, which would end a process.
        self.server: Server

    @property
    def port(self) -> int:
        return self.server.port

    def connect(self) -> Peer:
        peer = Peer(self.port)
        self._wires.append(peer)
        return peer

    def connect_raw(self, received_bytes: int = 0) -> socket.socket:
        """``received_bytes`` is the size of its receive buffer."""
        sock = socket.socket()
        self._wires.append(sock)
        if received_bytes:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, received_bytes)
        sock.settimeout(WAIT_S)
        sock.connect(("127.0.0.1", self.port))
        return sock

    def shrink_send_buffers(self) -> None:
        """For later clients. Or the kernel takes megabytes that they do not read."""
        for listener in self._listeners:
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 32 * 1024)

    def look[T](self, function: Callable[[Server], T]) -> T:
        async def call() -> T:
            return function(self.server)

        return asyncio.run_coroutine_threadsafe(call(), self._loop).result(WAIT_S)

    def until(self, holds: Callable[[Server], object]) -> None:
        deadline, pause_s = Deadline(), 0.001
        while not self.look(holds):
            deadline.check()
            time.sleep(pause_s)
            pause_s = min(1.2 * pause_s, 0.02)

    def until_processed(self, count: int) -> None:
        self.until(lambda server: server.statistics.total >= count)

    def until_blocked(self, count: int) -> None:
        self.until(lambda server: server.waiters.count == count)

    @contextmanager
    def stopped(self) -> Iterator[None]:
        """Blocks the event loop for the length of the block."""
        go_on, standing = threading.Event(), threading.Event()

        def stand() -> None:
            standing.set()
            go_on.wait(WAIT_S)

        self._loop.call_soon_threadsafe(stand)
        standing.wait(WAIT_S)
        try:
            yield
        finally:
            go_on.set()

    def kill(self) -> None:
        """A crash: nothing more is written or answered."""
        self._killed = True
        self._loop.call_soon_threadsafe(self.server.stopped.set)
        self._thread.join(WAIT_S)

    def __enter__(self) -> Self:
        self._thread.start()
        assert self._ready.wait(WAIT_S)
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        for wire in self._wires:
            wire.close()
        with suppress(RuntimeError):  # the loop is closed: it stopped by itself
            self._loop.call_soon_threadsafe(self.server.stopped.set)
        self._thread.join(WAIT_S)
        assert not self._thread.is_alive()

    def _run(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            runner.run(self._serve())

    async def _serve(self) -> None:
        settings = self._settings
        self.server = Server(
            settings,
            self._store,
            self._clock,
            self.deaths.append,
            Certificates(settings) if settings.tls_cert_file else None,
            shard=self._shard,
        )
        self._listeners = await bind(self.server.settings, 0)
        await self.server.listen(self._listeners)
        self._ready.set()
        await self.server.stopped.wait()
        if self._killed:
            self.server.timers.timer.cancel()
            for connection in self.server.connections():
                connection.kill()
            self.server.listener.close()
            await asyncio.sleep(0)  # their sockets are closed
        else:
            await self.server.stop()


def read_exactly(sock: socket.socket, count: int) -> bytes:
    data = bytearray()
    while len(data) < count:
        chunk = sock.recv(min(65536, count - len(data)))
        assert chunk
        data += chunk
    return bytes(data)


def read_to_end(sock: socket.socket) -> bytes:
    """Everything until the server closes."""
    data = bytearray()
    while chunk := sock.recv(65536):
        data += chunk
    return bytes(data)
