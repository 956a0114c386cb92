"""The steps of docs/operate/security.md change a password, and refuse no client.

tests/kubernetes follows them too, with one server, workers and probes.
"""

import shlex
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from threading import Event

import pytest
from redis import AuthenticationError, Redis, RedisError
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.shards.nodes import Node, key_in
from tests.support import fork_server
from tests.support.password_change import commands
from tests.support.postgresql import store_flags
from tests.support.server_process import HOST, ServerProcess
from tests.support.sweeps import long_after
from tests.support.waiting import WAIT_S, until

pytestmark = pytest.mark.slow
STREAMS = [key_in(shard, 2) for shard in range(2)]


def ask(server, password, *words):
    """On a new connection. None during a handover; raises AuthenticationError."""
    options = {"retry": Retry(NoBackoff(), 0), "socket_timeout": WAIT_S}
    with Redis(HOST, server.port, password=password, **options) as client:
        try:
            return client.execute_command(*words)
        except AuthenticationError:
            raise
        except RedisError:
            return None


class Servers:
    def __init__(self, start, password):
        self._start = start
        self._all = [start(number, password) for number in range(2)]

    def restart(self, password):
        for number, server in enumerate(self._all):
            until(self._are_ready)
            assert getattr(server, "server", server).terminate() == 0
            self._all[number] = self._start(number, password)
        until(self._are_ready)

    def run(self, password, command):
        return until(lambda: ask(self._all[0], password, *shlex.split(command)))

    def check_refuse(self, password):
        for server in self._all:
            with pytest.raises(AuthenticationError):
                until(lambda server=server: ask(server, password, "PING"))

    @contextmanager
    def traffic(self, password):
        """A client that is never refused, and whose writes are kept."""
        done, written = Event(), {stream: set() for stream in STREAMS}

        def write():
            while not done.wait(0.05):
                for server in self._all:
                    for stream, ids in written.items():
                        if id_ := ask(server, password, "XADD", stream, "*", "a", 1):
                            ids.add(id_)

        with ThreadPoolExecutor(1) as threads:
            writer = threads.submit(write)
            try:
                until(lambda: all(written.values()) or writer.done())
                yield
            finally:
                done.set()
        writer.result(WAIT_S)
        for stream, ids in written.items():
            assert ids <= dict(self.run(password, f"XRANGE {stream} - +")).keys()

    def _are_ready(self):
        probes = (fork_server.run("ping", "--ready", each.url) for each in self._all)
        return all(probe.returncode == 0 for probe in probes)


@pytest.fixture(params=long_after(1, ["standbys", "shards"]))
def servers(request, database, tmp_path):
    def start(number, password):
        flags = f"--requirepass={password}", f"--node-name=node{number}"
        if request.param == "shards":
            return stack.enter_context(Node(tmp_path, store=database, flags=flags))
        server = ServerProcess.start(tmp_path, *store_flags(database), *flags)
        return stack.enter_context(server)

    with ExitStack() as stack:
        yield Servers(start, "first")


def test_a_password_is_changed_twice_under_traffic(servers):
    for old, new in pairwise(["first", "second", "third"]):
        accept_both, drop_old = commands("security", new)
        with ExitStack() as new_client:
            with servers.traffic(old):
                servers.run(old, accept_both)
                new_client.enter_context(servers.traffic(new))
                if old == "second":  # Not a step: pods may be evicted at any time.
                    servers.restart(old)
            servers.run(new, drop_old)
            servers.check_refuse(old)
            servers.restart(new)
        servers.check_refuse(old)
