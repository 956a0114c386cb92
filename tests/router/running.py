"""Routers and shards on threads of this process."""

from __future__ import annotations

import asyncio
import shlex
import socket
import threading
from contextlib import ExitStack, contextmanager

import pytest

from conformance.wire import Connection, ConnectionClosed, request
from felixresp.config import Settings
from felixresp.router.router import Router
from felixresp.server.net.event_loop import Loop
from felixresp.server.tls.certificates import Certificates
from felixresp.shard_map import OwnShard, Process, ShardMap, even_shards
from tests.server.running import RunningServer
from tests.support.memory_store import MemoryStore
from tests.support.server_process import HOST
from tests.support.waiting import WAIT_S, until

SECRET = "secret"


def map_of(*ports, supervised=True):
    """A shard for each port; 0 is no owner."""
    rows = zip(even_shards(len(ports)), ports, strict=True)
    return ShardMap(
        [
            row._replace(processes=(Process("p", HOST, port, supervised),) * bool(port))
            for row, port in rows
        ]
    )


@contextmanager
def shard(number, of, clock=None, **settings):
    own = OwnShard(number, SECRET, ShardMap(even_shards(of)))
    with RunningServer(MemoryStore(Settings()), clock, own, **settings) as running:
        yield running


class RunningRouter:
    def __init__(self, shard_map, **settings):
        host = settings.get("bind", HOST)
        self._loop, self._listener = Loop(), socket.create_server((host, 0))
        self.port = self._listener.getsockname()[1]
        settings = Settings(**settings, port=self.port)
        certificates = Certificates(settings) if settings.tls_cert_file else None
        self.router = Router(self._loop, settings, SECRET, shard_map, certificates)
        self.router.listen([self._listener])
        self._stopped = asyncio.Event()
        self._thread = threading.Thread(target=self._run)
        self._stack = ExitStack()

    def _run(self):
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            runner.run(self._stopped.wait())
            runner.run(self.router.stop())
        self.router.poller.epoll.close()

    def connect(self):
        return self._stack.enter_context(Plain(self.port))

    def follow(self, shard_map):
        self._loop.call_soon_threadsafe(self.router.follow, shard_map)

    def until_retrying(self, number):
        until(lambda: number in self.router._dialer._retrying)

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._stack.close()
        self._loop.call_soon_threadsafe(self._stopped.set)
        self._thread.join(WAIT_S)


def words(line):
    return [word.encode() for word in shlex.split(line)]


class Plain(Connection):
    def __init__(self, port):
        super().__init__(HOST, port)

    def post(self, *lines):
        self.send_raw(b"".join(request(words(line)) for line in lines))

    def ask(self, *lines):
        """All in one write."""
        self.post(*lines)
        return [self.read().raw for _ in lines]

    def one(self, line):
        return self.ask(line)[0]

    def is_closed(self):
        with pytest.raises(ConnectionClosed):
            self.read()
        return True


class Cluster(ExitStack):
    """Shards with their bus, and a router."""

    def __init__(self, count=2, clock=None, **settings):
        super().__init__()
        self.shards = [
            self.enter_context(shard(number, count, clock, **settings))
            for number in range(count)
        ]
        self.map = map_of(*(each.port for each in self.shards))
        for each in self.shards:
            each.look(lambda server: server.shard.follow(self.map))
        self.router = self.enter_context(RunningRouter(self.map))
        self.connect = self.router.connect

    def kill(self, number):
        self.shards[number].__exit__(None, None, None)
