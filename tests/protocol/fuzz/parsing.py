"""However bytes are cut: the same requests, the same error, the same replies."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from typing import Any

from felixresp.clock import SystemClock
from felixresp.config import Settings
from felixresp.protocol.parser import Parser
from felixresp.server.net.connection import Connection
from felixresp.server.server import Server
from tests.support.memory_store import MemoryStore


def parse(pieces: Iterable[bytes], *, trusted: bool) -> tuple[list[list[bytes]], bytes]:
    """All requests, and the error that ended them."""
    parser = Parser(Settings(), trusted=trusted)
    requests = []
    for piece in pieces:
        requests += parser.feed(piece)
        while parser.more:
            requests += parser.feed(b"")
    return requests, parser.error.text if parser.error else b"none"


def check_requests(data: bytes, pieces: Sequence[bytes]) -> None:
    for trusted in (True, False):
        whole = parse([data], trusted=trusted)
        assert parse(pieces, trusted=trusted) == whole


def stopped_clock() -> SystemClock:
    """Each time is the same, so that replies are."""
    clock = SystemClock(ns=lambda: 0, wall_ns=lambda: 1_700_000_000 * 10**9)
    clock.sleep = lambda _seconds: None
    return clock


class Memory(asyncio.Transport):
    """Keeps what it is given to write; no client of it is ever cut off."""

    def __init__(self) -> None:
        super().__init__()
        self.written = bytearray()
        self.closed = self.aborted = False

    def write(self, data: bytes | bytearray | memoryview) -> None:
        assert not self.closed
        self.written += data

    def close(self) -> None:
        self.closed = True

    def abort(self) -> None:
        self.closed = self.aborted = True

    def is_closing(self) -> bool:
        return self.closed

    def get_write_buffer_size(self) -> int:
        return 0

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self if name == "socket" else default

    def fileno(self) -> int:
        return 0

    def pause_reading(self) -> None:
        pass

    def resume_reading(self) -> None:
        pass


class Answers:
    """A server in this process, asked without sockets."""

    def __init__(self) -> None:
        self._runner = asyncio.Runner()
        self._server = self._runner.run(self._start())

    def close(self) -> None:
        self._runner.run(self._server.stop())
        self._runner.close()

    def check(self, data: bytes, pieces: Sequence[bytes]) -> None:
        whole = self._runner.run(self._ask([data]))
        assert self._runner.run(self._ask(pieces)) == whole

    async def _start(self) -> Server:
        settings = Settings(durability="none", tcp_keepalive=0)
        return Server(settings, MemoryStore(settings), stopped_clock(), _fail)

    async def _ask(self, pieces: Sequence[bytes]) -> bytes:
        """Everything that a new client is sent, from an empty server."""
        transport, connection = Memory(), Connection(self._server)
        self._server.dataset.keyspace.flush(None)
        self._server.dataset.take_changes(self._server.clock.now_ms())
        connection.connection_made(transport)
        for piece in pieces:
            if transport.closed:
                break
            connection.data_received(piece)
            while connection.busy and not connection.blocked:
                await asyncio.sleep(0)
        assert not transport.aborted
        assert b"ERR internal error" not in transport.written
        connection.connection_lost(None)
        return bytes(transport.written) + b"(closed)" * transport.closed


def _fail(reason: str) -> None:
    raise AssertionError(reason)
