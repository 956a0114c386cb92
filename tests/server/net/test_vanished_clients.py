"""A worker whose machine vanishes in a poll loses its job to the next worker."""

import socket
from contextlib import ExitStack

import pytest
from redis import Redis

from tests.server.running import read_exactly, read_to_end
from tests.shards.nodes import Node
from tests.support.certificates import Authority
from tests.support.postgresql import store_flags
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.vanishing import reappear, vanish
from tests.support.waiting import WAIT_S, until

pytestmark = pytest.mark.slow
LARGE = b"x" * 20_000_000  # More than the kernel takes.
FOLLOW = "claims-follow connection disconnect-grace-ms 100 visibility-timeout-ms 1000"


class Entrance(ExitStack):
    """A primary, a standby or a router. ``port`` is its plain port."""

    def start(self, kind, has_tls, directory, request):
        self._context, flags = None, ["--tcp-keepalive=1"]
        if has_tls:
            authority = Authority(directory)
            identity = authority.issue("server")
            self._context = authority.client(identity)
            flags += authority.flags(identity)
        if kind == "standby":
            flags += store_flags(request.getfixturevalue("database"))
        for _ in range(2 if kind == "standby" else 1):
            self.port, self._tls_port = free_port(), free_port()
            own = [*flags, f"--tls-port={self._tls_port}"] if has_tls else flags
            data = directory / "data"
            if kind == "router":
                self.enter_context(Node(data, shards=1, flags=own, port=self.port))
            else:
                self.enter_context(ServerProcess.start(data, *own, port=self.port))

    def send(self, request):
        """From a new client."""
        port = self._tls_port if self._context else self.port
        sock = socket.create_connection((HOST, port), WAIT_S)
        if self._context:
            sock = self._context.wrap_socket(sock, server_hostname=HOST)
        self.enter_context(sock).sendall(request)
        return sock


@pytest.mark.parametrize("has_tls", [False, True])
@pytest.mark.parametrize("kind", ["primary", "standby", "router"])
def test_its_job_comes_back_and_a_slow_reader_stays(kind, has_tls, tmp_path, request):
    with Entrance() as entrance:
        entrance.start(kind, has_tls, tmp_path, request)
        client = entrance.enter_context(Redis(HOST, entrance.port, protocol=2))
        client.set("large", LARGE)
        client.xgroup_create("jobs", "g", "0", mkstream=True)
        client.execute_command(f"XGROUP CONFIG SET jobs g {FOLLOW}")
        job = client.xadd("jobs", {"to": "ann"})
        slow = entrance.send(b"GET large\r\n")
        worker = entrance.send(b"XREADGROUP GROUP g dead STREAMS jobs >\r\n")
        assert b"ann" in worker.recv(1000)
        worker.sendall(b"XREADGROUP GROUP g dead BLOCK 0 STREAMS jobs >\r\n")
        until(lambda: client.info("clients")["blocked_clients"])

        vanish(worker)
        (blocked,) = [row for row in client.client_list() if "b" in row["flags"]]
        assert client.client_unblock(blocked["id"])  # Its reply is now on its way.

        ((_, entries),) = until(lambda: client.xreadgroup("g", "live", {"jobs": ">"}))
        assert entries == [(job, {b"to": b"ann"})]
        reply = b"$%d\r\n%b\r\n" % (len(LARGE), LARGE)
        assert read_exactly(slow, len(reply)) == reply

        reappear(worker)  # It was only cut off, and must not wait for ever.
        assert read_to_end(worker) == b"*-1\r\n"
