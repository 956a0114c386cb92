"""A client that writes a whole pipeline before it reads: it gets all replies, or is
disconnected with a log line. A hang shows as the timeout of its socket."""

from __future__ import annotations

import asyncio
import socket
import ssl
import tracemalloc
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from conformance.wire import request
from felixresp.config import MiB, Settings
from felixresp.server.failover.relay import Relay
from felixresp.storage.shared import Primary
from tests.router.running import SECRET, Cluster, shard
from tests.server.running import RunningServer
from tests.shards.nodes import key_in
from tests.support.certificates import Authority
from tests.support.memory_store import MemoryStore
from tests.support.server_process import HOST
from tests.support.waiting import WAIT_S, until

pytestmark = pytest.mark.slow(everywhere=True)

KEYS = [key_in(number, 2).encode() for number in range(2)]
VALUE = b"v" * 100_000
ECHO, ECHOED = request([b"ECHO", VALUE]), b"$100000\r\n%b\r\n" % VALUE
OK = b"+OK\r\n"
SMALL_BUFFERS = {"client_output_buffer_bytes": MiB}
PATHS = ["direct", "router", "standby"]
INPUT_LIMIT = "requests wait, too many for client-query-buffer-limit"
KERNEL_BYTES = MiB  # More than it holds on the way, with small_sockets.
COUNT = 100


@pytest.fixture(autouse=True)
def small_sockets(monkeypatch):
    """Otherwise the kernel takes dozens of megabytes of each connection."""

    def shrinking(method):
        def call(sock, *args):
            for option in socket.SO_RCVBUF, socket.SO_SNDBUF:
                sock.setsockopt(socket.SOL_SOCKET, option, 64 * 1024)
            return method(sock, *args)

        return call

    for name in "bind", "connect":
        monkeypatch.setattr(
            socket.socket, name, shrinking(getattr(socket.socket, name))
        )


class Route(ExitStack):
    """A server, and the port that leads to it on this path."""

    def __init__(self, path, directory=None, **settings):
        super().__init__()
        settings = SMALL_BUFFERS | settings
        self._context = None
        if directory is not None:
            settings |= self._tls_settings(directory)
        if path == "router":
            cluster = self.enter_context(Cluster(**settings))
            self.server, self.port = cluster.shards[0], cluster.router.port
            return
        if path == "standby":
            self.server = self.enter_context(shard(0, 1, **settings))
        else:
            store = MemoryStore(Settings())
            self.server = self.enter_context(RunningServer(store, **settings))
        self.port = self.server.port
        if path == "standby":
            self._stand_by()

    def _tls_settings(self, directory):
        authority = Authority(directory)
        identity = authority.issue("server")
        self._context = authority.client(identity)
        return {
            "tls_port": 1,  # With any, the port that it gets speaks TLS.
            "tls_cert_file": str(identity.certificate),
            "tls_key_file": str(identity.key),
            "tls_ca_cert_file": str(authority.file),
        }

    def _stand_by(self):
        listener = self.enter_context(socket.create_server((HOST, 0)))
        owner, self.port = Primary(HOST, self.port), listener.getsockname()[1]
        store, server = SimpleNamespace(secret=SECRET, node="b" * 40), self.server
        settings = Settings(tls_port=self.port if self._context else 0)
        self.relay = Relay(store, settings, 10, server.server.certificates)
        opening = self.relay.open([listener])
        asyncio.run_coroutine_threadsafe(opening, server._loop).result(WAIT_S)
        server.look(lambda _: self.relay.follow(owner))
        self.callback(server.until, lambda _: self.relay._free_slots == 10)
        self.callback(server.look, lambda _: self.relay.close())

    def connect(self):
        sock = socket.create_connection((HOST, self.port), WAIT_S)
        if self._context is not None:
            sock = self._context.wrap_socket(sock, server_hostname=HOST)
        return self.enter_context(sock)


def send(sock, data, count=1):
    for _ in range(count):
        sock.sendall(data)


def expect(sock, reply, count=1):
    for _ in range(count):
        data = b""
        while len(data) < len(reply):
            data += (more := sock.recv(len(reply) - len(data)))
            assert more
        assert data == reply


def send_until_closed(sock, data):
    with pytest.raises((ConnectionError, ssl.SSLEOFError)):
        until(lambda: sock.sendall(data))


@pytest.mark.parametrize("path", PATHS)
def test_all_replies_arrive_and_others_are_served_meanwhile(path):
    with Route(path) as route:
        client, other = route.connect(), route.connect()

        send(client, ECHO, COUNT)
        send(other, b"PING\r\n")

        expect(other, b"+PONG\r\n")
        expect(client, ECHOED, COUNT)


@pytest.mark.slow
@pytest.mark.parametrize("path", ["direct", "standby"])
def test_with_tls(path, tmp_path):
    with Route(path, tmp_path) as route:
        client = route.connect()

        send(client, ECHO, COUNT)

        expect(client, ECHOED, COUNT)


@pytest.mark.slow
@pytest.mark.parametrize("path", ["direct", "router"])
@pytest.mark.parametrize(
    ("first", "first_reply", "each", "each_reply"),
    [
        pytest.param(
            b"SUBSCRIBE c\r\n",
            b"*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n",
            request([b"PING", VALUE]),
            b"*2\r\n$4\r\npong\r\n" + ECHOED,
            id="a subscriber",
        ),
        pytest.param(
            request([b"SET", KEYS[0], VALUE]),
            OK,
            b"MULTI\r\n" + request([b"GETSET", KEYS[0], VALUE]) + b"EXEC\r\n",
            OK + b"+QUEUED\r\n*1\r\n" + ECHOED,
            id="transactions",
        ),
        pytest.param(
            request([b"SET", KEYS[0], VALUE]),
            OK,
            request([b"MGET", KEYS[0], KEYS[1] + VALUE, KEYS[1]]),
            b"*3\r\n" + ECHOED + b"$-1\r\n" * 2,
            id="keys of several shards",
        ),
        pytest.param(
            b"PING\r\n",
            b"+PONG\r\n",
            request([b"RPUSH", b"q", VALUE]) + b"BLPOP q 0\r\n",
            b":1\r\n*2\r\n$1\r\nq\r\n" + ECHOED,
            id="pops",
        ),
    ],
)
def test_other_kinds_of_requests(path, first, first_reply, each, each_reply):
    with Route(path, client_output_buffer_limit=f"pubsub {32 * MiB} 0 0") as route:
        client = route.connect()

        send(client, first)
        send(client, each, COUNT)

        expect(client, first_reply)
        expect(client, each_reply, COUNT)


@pytest.mark.slow
@pytest.mark.parametrize("path", PATHS)
@pytest.mark.parametrize("wait", [b"BLPOP %b 0\r\n", b"XREAD BLOCK 0 STREAMS %b $\r\n"])
def test_a_pipeline_behind_a_blocked_command(path, wait):
    with Route(path) as route:
        client = route.connect()
        send(client, wait % KEYS[0])
        route.server.until_blocked(1)

        send(client, request([b"SET", KEYS[1], VALUE]), COUNT)
        route.server.look(lambda s: [s.unblock(c.id, error=False) for c in s.clients()])

        expect(client, b"*-1\r\n")
        expect(client, OK, COUNT)


@pytest.mark.parametrize("path", PATHS)
def test_a_pipeline_during_a_pause(path):
    with Route(path) as route:
        client, other = route.connect(), route.connect()
        send(other, b"CLIENT PAUSE 3600000 WRITE\r\n")
        expect(other, OK)

        send(client, request([b"SET", KEYS[0], VALUE]), COUNT)
        send(other, b"CLIENT UNPAUSE\r\n")

        expect(client, OK, COUNT)


@pytest.mark.parametrize("path", ["direct", "router"])
@pytest.mark.parametrize("size", [7000, 50_000], ids=["in the transport", "queued"])
def test_what_follows_quit_is_discarded(path, size):
    with Route(path) as route:
        client, value, count = route.connect(), b"v" * size, 60
        send(client, request([b"SET", KEYS[0], value]))

        send(client, request([b"GET", KEYS[0]]) * count + b"QUIT\r\n")
        send(client, ECHO, COUNT)

        expect(client, OK + b"$%d\r\n%b\r\n" % (len(value), value) * count + OK)


@pytest.mark.parametrize("path", ["direct", "router"])
def test_requests_with_short_replies_do_not_pile_up(path):
    """The requests exceed their limit, but the replies do not."""
    with Route(path, client_query_buffer_limit=6 * MiB) as route:
        client, count = route.connect(), 2 * KERNEL_BYTES // len(VALUE)

        send(client, ECHO, count)
        send(client, request([b"SET", KEYS[0], VALUE]), COUNT)

        expect(client, ECHOED, count)
        expect(client, OK, COUNT)


@pytest.mark.slow
@pytest.mark.parametrize("path", PATHS)
def test_beyond_the_limit_it_is_disconnected(path, capfd):
    with Route(path, client_query_buffer_limit=4 * MiB) as route:
        send_until_closed(route.connect(), ECHO)

        assert INPUT_LIMIT in capfd.readouterr().err


@pytest.mark.parametrize("path", PATHS)
def test_beyond_the_limit_for_replies_too(path, capfd):
    with Route(path, client_output_buffer_limit="normal 2097152 0 0") as route:
        client = route.connect()
        send(client, request([b"ECHO", b"v" * 4 * MiB]))

        send_until_closed(client, ECHO)

        assert "too many for client-output-buffer-limit" in capfd.readouterr().err


@pytest.mark.parametrize("path", ["direct", "router"])
def test_a_single_request_beyond_the_limit_is_logged(path, capfd):
    with Route(path, client_query_buffer_limit=MiB) as route:
        send_until_closed(route.connect(), request([b"MGET", *[VALUE] * 20]))

        assert INPUT_LIMIT in capfd.readouterr().err


@pytest.mark.parametrize("path", PATHS)
def test_so_is_an_argument_beyond_its_own_limit(path, capfd):
    with Route(path, proto_max_bulk_len=MiB) as route:
        send_until_closed(route.connect(), request([b"ECHO", bytes(MiB + 1)]))

        logged = capfd.readouterr().err
        assert logged.count("an argument is longer than proto-max-bulk-len") == 1


def test_so_is_a_transaction_that_a_router_keeps(capfd):
    with Route("router", client_query_buffer_limit=MiB) as route:
        client = route.connect()
        send(client, b"MULTI\r\n")

        send_until_closed(client, ECHO)

        assert INPUT_LIMIT in capfd.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize("path", PATHS)
def test_a_client_without_its_password_is_disconnected(path, capfd):
    with Route(path, requirepass="secret") as route:
        send_until_closed(
            route.connect(), request([b"HELLO", b"2", b"x" * 8000]) * 1000
        )

        assert "unauthenticated client that does not read" in capfd.readouterr().err


def test_a_standby_whose_primary_changes_disconnects_it():
    with Route("standby") as route:
        client = route.connect()
        send(client, ECHO, COUNT)

        route.server.look(lambda _: route.relay.follow(Primary(HOST, route.port)))

        send_until_closed(client, ECHO)


@pytest.mark.slow
def test_short_replies_that_wait_take_little_more_than_their_size():
    def queue_replies(server):
        (connection,) = server.connections()
        tracemalloc.start()
        for number in range(20_000):
            connection.reply(number)
            connection.output.flush()
        size_bytes, _ = tracemalloc.get_traced_memory()
        tracemalloc.stop()
        return size_bytes

    with Route("direct") as route:
        client, value = route.connect(), b"v" * 3 * MiB
        send(client, request([b"ECHO", value]))
        route.server.until(
            lambda s: any(c.output.unread_bytes for c in s.connections())
        )
        replies = b"".join(b":%d\r\n" % number for number in range(20_000))

        assert route.server.look(queue_replies) < 3 * len(replies)
        expect(client, b"$%d\r\n%b\r\n" % (len(value), value) + replies)
