"""Without a password, another machine needs a certificate, whichever way it comes."""

from __future__ import annotations

import re
import socket
from contextlib import ExitStack

import pytest

from tests.shards.network import SUBNET, SWITCH, Network, address_of
from tests.support.certificates import Authority
from tests.support.fork_server import FELIXRESP
from tests.support.needs import needs
from tests.support.postgresql import Postgres, store_flags
from tests.support.server_process import HOST, ServerProcess
from tests.support.waiting import WAIT_S

pytestmark = [pytest.mark.slow, needs("network namespaces", "initdb", "openssl")]
FIRST, SECOND, CLIENT = 1, 2, 3
PORT, TLS_PORT = 6379, 6380
READY = re.compile(r"(?:\) ready|standing by) on 0\.0\.0\.0:(\d+)")
SHARDS = "--shards=2", "--routers=1", "--redirect-port=7000"


def ping(machine, port, context=None):
    with ExitStack() as stack:
        sock = socket.create_connection((address_of(machine), port), WAIT_S)
        if context is not None:
            context.check_hostname = False
            sock = context.wrap_socket(sock)
        stack.enter_context(sock).sendall(b"PING\r\n")
        return stack.enter_context(sock.makefile("rb")).readline().split()[0]


@pytest.mark.parametrize("more", [(), SHARDS], ids=["standby", "shards"])
def test_only_a_client_with_a_certificate_is_served(tmp_path, more):
    authority = Authority(tmp_path)
    flags = "--bind=0.0.0.0", f"--tls-port={TLS_PORT}", "--tls-auth-clients=optional"
    flags += *authority.flags(authority.issue("server")), *more

    with Network((FIRST, SECOND, CLIENT)) as network, ExitStack() as stack:
        listen = f"listen_addresses = '{HOST},{address_of(SWITCH)}'"
        with network.on(SWITCH):
            postgres = stack.enter_context(Postgres(listen, trusts=SUBNET))
        flags += tuple(store_flags(postgres.url.replace(HOST, address_of(SWITCH))))
        for machine in (FIRST, SECOND):
            with network.on(machine):
                server = ServerProcess([*FELIXRESP, *flags], READY, fork=False)
            stack.enter_context(server)

        # The servers' own links have a certificate, which must not count for a client.
        with network.on(CLIENT):
            for machine in (FIRST, SECOND):
                assert [
                    ping(machine, PORT),
                    ping(machine, TLS_PORT, authority.client()),
                    ping(
                        machine, TLS_PORT, authority.client(authority.issue("worker"))
                    ),
                ] == [b"-DENIED", b"-DENIED", b"+PONG"]
