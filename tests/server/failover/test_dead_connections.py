"""A standby and a router notice a client or a primary whose packets vanish."""

import re
import socket
from contextlib import ExitStack

import pytest

from felixresp.shard_map import Process, ShardMap, even_shards
from tests.router.running import RunningRouter, shard
from tests.server.running import read_exactly, read_to_end
from tests.shards.network import SUBNET, SWITCH, Network, address_of
from tests.support.fork_server import FELIXRESP
from tests.support.needs import needs
from tests.support.postgresql import Postgres, store_flags
from tests.support.server_process import HOST, ServerProcess
from tests.support.waiting import WAIT_S, until
from tests.support.wire import Wire

pytestmark = [pytest.mark.slow, needs("network namespaces", "initdb")]
PRIMARY, PROXY, WORKER = 1, 2, 3
READY = re.compile(r"(?:ready|standing by) on 0\.0\.0\.0:(\d+)")
OPEN = {"bind": "0.0.0.0", "protected_mode": "no", "tcp_keepalive": 1}


def start_standby(stack, network, directory):
    """The ports of the primary and of the standby."""
    listen = f"listen_addresses = '{HOST},{address_of(SWITCH)}'"
    with network.on(SWITCH):
        postgres = stack.enter_context(Postgres(listen, trusts=SUBNET))
    flags = [f"--{name.replace('_', '-')}={value}" for name, value in OPEN.items()]
    flags += store_flags(postgres.url.replace(HOST, address_of(SWITCH)))
    flags += "--port=0", f"--dir={directory}"
    for machine in (PRIMARY, PROXY):
        with network.on(machine):
            server = ServerProcess([*FELIXRESP, *flags], READY, fork=False)
        yield stack.enter_context(server).port


def start_router(stack, network, _directory):
    """The ports of the shard and of the router."""
    with network.on(PRIMARY):
        port = stack.enter_context(shard(0, 1, **OPEN)).port
    (row,) = even_shards(1)
    row = row._replace(processes=(Process("p", address_of(PRIMARY), port),))
    with network.on(PROXY):
        return port, stack.enter_context(RunningRouter(ShardMap([row]), **OPEN)).port


class Machines:
    def __init__(self, stack, start, directory):
        self._stack = stack
        self.network = stack.enter_context(Network((PRIMARY, PROXY, WORKER)))
        primary_port, self._port = start(stack, self.network, directory)
        with self.network.on(PRIMARY):
            self.primary = stack.enter_context(Wire(primary_port))

    def send(self, request):
        """From a new client of the standby or router."""
        with self.network.on(WORKER):
            sock = socket.create_connection((address_of(PROXY), self._port), WAIT_S)
        sock.sendall(request)
        return self._stack.enter_context(sock)

    def has_blocked_client(self):
        return b"blocked_clients:1" in self.primary.call("INFO", "clients")


@pytest.fixture(params=[start_standby, start_router])
def machines(request, tmp_path):
    with ExitStack() as stack:
        yield Machines(stack, request.param, tmp_path)


def test_a_dead_worker_takes_no_job(machines):
    machines.send(b"BRPOP jobs 0\r\n")
    until(machines.has_blocked_client)

    with machines.network.without_route(WORKER, PROXY):
        until(lambda: not machines.has_blocked_client())

    assert machines.primary.call("RPUSH", "jobs", "a") == 1
    assert machines.primary.call("LLEN", "jobs") == 1


def test_clients_are_not_left_waiting_for_an_unreachable_primary(machines):
    producer = machines.send(b"PING\r\n")
    assert read_exactly(producer, 7) == b"+PONG\r\n"
    subscriber = machines.send(b"SUBSCRIBE news\r\n")
    assert read_exactly(subscriber, 33).endswith(b"news\r\n:1\r\n")
    worker = machines.send(b"BRPOP jobs 0\r\n")
    until(machines.has_blocked_client)

    with machines.network.without_route(PRIMARY, PROXY):
        producer.sendall(b"PING\r\n")  # While TCP resends this, it sends no probes.

        for client in (worker, subscriber, producer):
            assert read_to_end(client) == b""
