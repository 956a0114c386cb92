"""A client that owes an answer is disconnected, and a live one never is."""

import asyncio
import fcntl
import select
import socket
import sys
import termios
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from felixresp.system import dead_clients
from felixresp.system.dead_clients import DeadClientWatch
from felixresp.system.descriptors import unsent_bytes
from tests.server.running import read_to_end
from tests.shards.network import SWITCH, Network
from tests.support.needs import needs
from tests.support.server_process import HOST
from tests.support.vanishing import reappear, vanish
from tests.support.waiting import WAIT_S, Deadline, until

pytestmark = pytest.mark.slow
KEEPALIVE_S, LIMIT_S = 1, 2


@pytest.fixture
def connect(monkeypatch):
    """Makes the server's and the client's end of a connection."""
    monkeypatch.setattr(dead_clients, "_TICK_S", 0.02)

    def pair():
        client = stack.enter_context(socket.create_connection(address, WAIT_S))
        server = stack.enter_context(listener.accept()[0])
        server.setblocking(False)
        return server, client

    with ExitStack() as stack:
        listener = stack.enter_context(socket.create_server((HOST, 0)))
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 64 * 1024)
        address = listener.getsockname()
        yield pair


def watch_until(condition, keepalives):
    """``keepalives`` has the seconds of each socket."""

    async def run():
        watch, deadline = DeadClientWatch(asyncio.get_running_loop()), Deadline()
        for sock, seconds in keepalives.items():
            watch.add(sock, seconds)
        while not condition():
            deadline.check()
            await asyncio.sleep(0.02)
        return watch

    return asyncio.run(run())


def has_ended(sock):
    poller = select.poll()
    poller.register(sock, select.POLLHUP)
    return bool(poller.poll(0))


def silent_s(sock):
    return dead_clients._read_silence(sock).silent_ms / 1000


def fill(sock):
    """Send until the peer's window is closed."""
    while select.select([], [sock], [], 0.1)[1]:
        with suppress(BlockingIOError):
            sock.send(bytes(64 * 1024))


def gets_only_probes(sock):
    """Whether the peer has acknowledged all data that has left."""
    queued = fcntl.ioctl(sock, termios.TIOCOUTQ, bytes(4))
    in_flight = int.from_bytes(queued, sys.byteorder) - unsent_bytes(sock.fileno())
    return not in_flight and silent_s(sock) > 0.5


def test_each_vanished_client_has_its_own_limit(connect, caplog):
    keepalives = {}
    for seconds in (0, 3600, KEEPALIVE_S):
        server, client = connect()
        vanish(client)
        server.send(b"reply")
        keepalives[server] = seconds

    watch_until(lambda: has_ended(server), keepalives)

    assert silent_s(server) >= LIMIT_S
    assert list(map(has_ended, keepalives)) == [False, False, True]
    assert caplog.messages == [f"1 unreachable client is disconnected, at {HOST}"]


def test_a_client_that_reads_nothing_stays_until_it_vanishes(connect):
    (live, _), (dead, client) = connect(), connect()
    fill(live), fill(dead)
    until(lambda: gets_only_probes(dead))
    vanish(client)
    keepalives = dict.fromkeys([live, dead], KEEPALIVE_S)

    watch_until(lambda: has_ended(dead) and silent_s(live) > 1.2 * LIMIT_S, keepalives)

    assert not has_ended(live)


@pytest.mark.parametrize(
    ("checks", "is_dead"),
    [
        # Each check has the seconds of silence, those since a send, and the probes.
        ([(121, 19, 0), (200, 98, 0)], False),  # The last try was before the limit.
        ([(204.5, 0.5, 0)], False),  # The answer may be on its way.
        ([(205, 1, 0)], True),
        ([(120, 999, 9), (200, 999, 9)], False),
        ([(120, 999, 9), (204, 999, 10)], False),
        ([(120, 999, 9), (204, 999, 10), (205, 999, 10)], True),
        ([(120, 999, 0), (121, 999, 2), (122, 999, 2)], False),
        ([(120, 999, 3), (121, 999, 4), (1, 999, 0), (120, 999, 5)], False),
    ],
)
def test_only_a_packet_sent_after_the_limit_counts(checks, is_dead):
    watched = dead_clients._Watched(None, limit_s=120, due_s=0)

    verdicts = [
        watched.is_dead(dead_clients._Silence(1000 * silent, 1000 * sent, probes))
        for silent, sent, probes in checks
    ]

    assert verdicts == [False] * (len(checks) - 1) + [is_dead]


def test_a_client_whose_kernel_tells_too_little_is_left_alone(connect, caplog):
    class UnderQemu(socket.socket):
        def getsockopt(self, *args):
            return super().getsockopt(*args)[:4]

    (server, _), (clock, vanished) = connect(), connect()
    vanish(vanished)
    clock.send(b"reply")

    with UnderQemu(fileno=server.detach()) as short:
        watch_until(lambda: has_ended(clock), {short: KEEPALIVE_S, clock: KEEPALIVE_S})

        assert not has_ended(short)
    assert caplog.messages == [f"1 unreachable client is disconnected, at {HOST}"]


def test_closed_sockets_are_forgotten(connect):
    (closed, _), (clock, vanished) = connect(), connect()
    vanish(vanished)
    clock.send(b"reply")

    def close():
        closed.close()
        return has_ended(clock)

    watch = watch_until(close, {closed: KEEPALIVE_S, clock: 2 * KEEPALIVE_S})

    assert not watch._watched


@needs("network namespaces")
def test_the_last_reply_outlasts_the_kernels_limit_for_closed_sockets(request):
    def retransmits_to(client):
        rows = Path("/proc/thread-self/net/tcp").read_text().splitlines()
        port = f":{client.getsockname()[1]:04X}"
        return any(row.split()[2].endswith(port) for row in rows)

    with Network(()) as network, network.on(SWITCH):
        Path("/proc/sys/net/ipv4/tcp_orphan_retries").write_text("1")
        connect = request.getfixturevalue("connect")
        (server, client), (unwatched, control) = connect(), connect()
        vanish(client), vanish(control)
        server.send(b"job"), unwatched.send(b"job")
        watch_until(lambda: has_ended(server), {server: KEEPALIVE_S})

        server.close(), unwatched.close()
        until(lambda: not retransmits_to(control))
        reappear(client)

        assert read_to_end(client) == b"job"
