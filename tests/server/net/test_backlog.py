"""tcp-backlog is the length of the accept queue of every listening socket."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.support.needs import needs
from tests.support.postgresql import store_flags
from tests.support.server_process import ServerProcess, free_port
from tests.support.wire import Wire

pytestmark = needs("ss")
LIMIT = int(Path("/proc/sys/net/core/somaxconn").read_text())


def start(directory: Path, name: str, *flags: str) -> ServerProcess:
    ports = f"--sentinel-port={free_port()}", f"--redirect-port={free_port()}"
    path = f"--unixsocket={directory / name}"
    return ServerProcess.start(directory, *ports, path, *flags, port=free_port())


def backlogs(server: ServerProcess) -> list[int]:
    rows = subprocess.check_output(["ss", "-Hlnptx"], text=True).splitlines()
    ours = [row.split() for row in rows if f"pid={server.pid}," in row]
    return [int(row[3]) for row in ours if row[1] == "LISTEN"]  # No datagram socket.


@pytest.mark.slow
@pytest.mark.parametrize(
    ("flags", "expected"), [((), 511), (("--tcp-backlog=77",), 77)]
)
def test_primary_and_standby_have_it_everywhere(tmp_path, database, flags, expected):
    flags = *flags, *store_flags(database)
    with (
        start(tmp_path, "a", *flags) as primary,
        start(tmp_path, "b", *flags) as standby,
    ):
        assert backlogs(primary) == backlogs(standby) == [min(expected, LIMIT)] * 4


@pytest.mark.slow
def test_with_0_a_standby_still_accepts(tmp_path, database):
    flags = "--tcp-backlog=0", *store_flags(database)
    with (
        start(tmp_path, "a", *flags),
        start(tmp_path, "b", *flags) as standby,
        Wire(standby.port) as wire,
    ):
        assert wire.call("CONFIG", "GET", "tcp-backlog") == [b"tcp-backlog", b"0"]


def test_the_log_says_when_the_kernel_allows_less(tmp_path):
    with start(tmp_path, "a", f"--tcp-backlog={LIMIT + 1}") as server:
        assert backlogs(server) == [LIMIT] * 4
    assert any(f"net.core.somaxconn={LIMIT + 1}" in line for line in server.lines)
