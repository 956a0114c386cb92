"""Servers of the last release and of this one share a PostgreSQL store, under load."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.crash.history import Event
from tests.crash.load import Client, Load, read_final
from tests.crash.owners import FLAGS, VISIBILITY_MS
from tests.crash.report import Report
from tests.needs import require
from tests.postgresql import store_flags
from tests.server_process import ServerProcess, free_port

LAST_RELEASE = "fbdb3e1934ca429b25f64cb1857f998a9551872b"  # 0.2.0
ROOT = Path(__file__).parents[2]
NEW = ()  # no wrapper: the code under test
ANSWERS = 200  # that the clients get between two steps


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    """A wrapper under which `python -m felixresp` is the last release."""
    require("git")
    git = "git", "-C", ROOT
    try:
        sources = subprocess.check_output([*git, "archive", LAST_RELEASE, "felixresp"])
    except subprocess.CalledProcessError:
        pytest.skip("needs a clone with the history: git fetch --unshallow")
    tree = tmp_path_factory.mktemp("last-release")
    subprocess.run(["tar", "-x", "-C", tree], input=sources, check=True)
    wrapper = "env", "-C", str(tree), f"PYTHONPATH={tree}"
    where = sys.executable, "-c", "import felixresp; print(felixresp.__file__)"
    assert subprocess.check_output([*wrapper, *where], text=True).startswith(str(tree))
    return wrapper


class Deployment:
    """Two servers, of which the first starts as the primary, and clients at both."""

    def __init__(self, stack: ExitStack, directory: Path, url: str) -> None:
        self.ports = free_port(), free_port()
        self._stack = stack
        self._arguments = directory, *FLAGS, *store_flags(url)
        self._servers: dict[int, ServerProcess] = {}
        self._events: list[Event] = []

    def begin(self, *releases) -> None:
        for port, release in zip(self.ports, releases, strict=True):
            self._start(port, release)
        self._load = self._stack.enter_context(Load(self.ports))
        self._expect_primary(self.ports[0])

    def replace(self, port: int, release, *, kill: bool = False) -> None:
        """Afterwards the other server is the primary, and this one relays to it."""
        began_ns = time.monotonic_ns()
        server = self._servers[port]
        server.kill() if kill else server.terminate()
        (other,) = set(self.ports) - {port}
        assert primary_behind(other) == other
        self._events.append(Event("restart", began_ns, time.monotonic_ns(), not kill))
        self._start(port, release)
        self._expect_primary(other)

    def violations(self) -> list[str]:
        history = self._load.finish()
        final = read_final(self.ports[0])
        assert final.entries
        return Report(self._events, history, final, VISIBILITY_MS).violations

    def _start(self, port: int, release) -> None:
        server = ServerProcess.start(*self._arguments, port=port, wrapper=release)
        self._servers[port] = self._stack.enter_context(server)

    def _expect_primary(self, primary: int) -> None:
        self._load.wait(ANSWERS)
        assert [primary_behind(port) for port in self.ports] == [primary, primary]


def primary_behind(port: int) -> int:
    with Client(port).redis as client:
        return client.info("server")["tcp_port"]


@pytest.fixture
def servers(database: str, tmp_path: Path) -> Iterator[Deployment]:
    with ExitStack() as stack:
        yield Deployment(stack, tmp_path, database)


def test_a_rolling_upgrade_loses_nothing(old, servers):
    first, second = servers.ports
    servers.begin(old, old)
    with Client(second).redis as client:
        client.config_set("slowlog-max-len", 77)
        client.execute_command("ACL SETUSER worker on >secret ~jobs +@consume")
        user = client.acl_getuser("worker")

    servers.replace(second, NEW)  # new relays to old
    servers.replace(first, old)  # old relays to new
    servers.replace(first, NEW)

    assert servers.violations() == []
    with Client(first).redis as client:
        assert client.config_get("slowlog-max-len") == {"slowlog-max-len": "77"}
        assert client.acl_getuser("worker") == user


def test_each_release_takes_over_from_a_killed_primary_of_the_other(old, servers):
    first, second = servers.ports
    servers.begin(old, NEW)

    servers.replace(first, old, kill=True)
    servers.replace(second, old, kill=True)  # a rollback

    assert servers.violations() == []
