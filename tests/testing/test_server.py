"""`Server` starts, moves its clock, resets and leaves nothing."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path

import pytest

from felixresp.system.processes import is_running
from felixresp.testing import Server, ServerError
from tests.docs.support.commands import variables
from tests.support.waiting import WAIT_S
from tests.testing.conftest import connect

NEVER_CLOSED = """
import os, sys
from felixresp.testing import Server, ServerError

server = Server()
server.reset()
if not os.fork():
    server.advance(1)
    try:
        server.restart()
    except ServerError as error:
        print(error)
    sys.exit()  # It runs the handlers of atexit.
assert os.wait()[1] == 0
server.advance(1)
print("the parent's server still runs")
"""


def process_and_directory(server: Server) -> tuple[int, Path]:
    with connect(server.url) as r:
        return r.info("server")["process_id"], Path(r.config_get("dir")["dir"])


def test_the_clock_moves_and_a_reset_undoes_it(server, r):
    r.set("lock", 1, ex=3600)
    r.set("order", 1)

    server.advance(1800)
    assert r.exists("lock")
    server.advance(timedelta(seconds=1801))
    assert not r.exists("lock")
    assert r.info("server")["clock_ahead_ms"] == 3_601_000

    server.reset()
    assert r.dbsize() == 0
    assert abs(r.time()[0] - time.time()) < 1800


def test_mistakes_are_named(server):
    with pytest.raises(ValueError, match="cannot go back"):
        server.advance(-1)
    with pytest.raises(ServerError, match="at most 100 years"):
        server.advance(timedelta(days=40_000))


def test_threads_share_the_clock(server, r):
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(server.advance, [1] * 20))

    assert r.info("server")["clock_ahead_ms"] == 20_000


@pytest.mark.slow
@pytest.mark.parametrize("was_killed", [False, True])
def test_closing_leaves_neither_process_nor_data(was_killed):
    with Server() as server:
        pid, directory = process_and_directory(server)
        assert any(directory.iterdir())
        if was_killed:
            os.kill(pid, signal.SIGKILL)

    assert not is_running(pid)
    assert not directory.exists()
    for use in (server.reset, server.restart):
        with pytest.raises(ServerError, match="closed"):
            use()
    server.close()


@pytest.mark.slow
def test_a_fork_leaves_the_server_alone_and_the_exit_ends_it(tmp_path):
    said = subprocess.check_output(
        [sys.executable, "-W", "error", "-c", NEVER_CLOSED],
        env=variables() | {"TMPDIR": str(tmp_path)},
        stderr=subprocess.STDOUT,
        text=True,
        timeout=4 * WAIT_S,
    )

    assert said.splitlines() == [
        "only the process that has started the server can restart it",
        "the parent's server still runs",
    ]
    assert list(tmp_path.iterdir()) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "flags",
    [
        ("--requirepass", "p@ss/word"),
        ("--bind", "127.0.0.1", "127.0.0.2"),
        ("--bind=127.0.0.2",),
        ("--unixsocket={folder}/socket",),
        ("--logfile={folder}/log", "--log-format=json", "--loglevel=warning"),
        ("--durability=always",),
        ("--aclfile=users.acl",),
    ],
    ids=" ".join,
)
def test_the_url_reaches_a_server_with_any_flags(flags, tmp_path, monkeypatch):
    (tmp_path / "users.acl").touch()
    monkeypatch.chdir(tmp_path)
    flags = [flag.format(folder=tmp_path) for flag in flags]
    with Server("--group-mode=redis", *flags) as server, connect(server.url) as r:
        r.set("order", 1)
        monkeypatch.chdir("/")
        server.restart()
        assert r.get("order") == "1"
        server.reset()
        assert r.dbsize() == 0
        assert r.config_get("group-mode") == {"group-mode": "redis"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("flags", "reason"),
    [
        ("--dir {folder}/real", "leave out --dir"),
        ("--store postgresql:///real", "leave out --store"),
        ("--include {folder}/real.conf", "leave out --store"),
        ("--shards 2", "leave out --shards"),
        ("-", "- is no setting"),
        ("--demo", "--demo is no setting"),
        ("--group-mod redis", "the nearest is --group-mode"),
    ],
)
def test_flags_cannot_give_it_real_data(flags, reason, tmp_path, monkeypatch):
    (tmp_path / "real.conf").write_text("store postgresql:///real\n")
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))

    with pytest.raises(ServerError, match=reason):
        Server(*flags.format(folder=tmp_path).split())

    assert os.listdir(tmp_path) == ["real.conf"]
