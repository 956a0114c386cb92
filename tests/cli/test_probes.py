"""``felixresp ping --live`` and ``--ready`` on each kind of server."""

from __future__ import annotations

import asyncio
import os
import re
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import asyncpg
import pytest

from felixresp.cli import main
from felixresp.cli.ping import NotReady, check_ready
from tests.shards.grow.test_split import grow
from tests.shards.nodes import Node
from tests.shards.test_nodes import create
from tests.support.certificates import Authority
from tests.support.fork_server import FELIXRESP
from tests.support.needs import needs
from tests.support.postgresql import Postgres, query, store_flags
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import until
from tests.support.wire import Wire


def why_not(flag, url, timeout_s=30):
    """Empty if the probe succeeds."""
    try:
        check_ready([flag, url, f"--timeout={timeout_s}"], {})
    except NotReady as reason:
        return str(reason)
    return ""


@contextmanager
def stopped(pid):
    os.kill(pid, signal.SIGSTOP)
    try:
        until(lambda: ") T " in Path(f"/proc/{pid}/stat").read_text())
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def test_a_server_answers_whatever_keeps_clients_out(tmp_path, capsys):
    path = tmp_path / "socket"
    flags = "--maxclients=1", "--bind=0.0.0.0"
    flags += f"--unixsocket={path}", f"--port={(port := free_port())}"
    command = [*FELIXRESP, f"--dir={tmp_path}", *flags]
    with ServerProcess(command, re.compile("ready on")) as server, Wire(port) as wire:
        wire.call("CONFIG", "SET", "requirepass", "secret")
        wire.call("CLIENT", "PAUSE", 60_000)

        assert main(["ping", "--live", f"redis://localhost:{port}"]) == 0
        assert main(["ping", "--ready", f"unix://{path}"]) == 0
        other = {"FELIXRESP_URL": f"redis://{HOST}:{free_port()}"}
        check_ready(["--ready"], {"FELIX_PORT": str(port), **other})
        server.kill()

    assert main(["ping", "--live", f"redis://{HOST}:{port}"]) == 1
    said = capsys.readouterr()
    assert said.out == "live\nready\n"
    assert said.err.startswith("not live: no server on this machine has the address")


@needs("openssl")
def test_tls_needs_no_certificate(tmp_path):
    authority, port = Authority(tmp_path), free_port()
    certificate, key = authority.issue("server")
    flags = f"--tls-cert-file={certificate}", f"--tls-key-file={key}"
    flags += f"--tls-ca-cert-file={authority.file}", f"--tls-port={port}"
    with ServerProcess.start(tmp_path / "data", *flags, f"--port={free_port()}"):
        assert not why_not("--ready", f"rediss://{HOST}:{port}")


@pytest.mark.slow
def test_a_long_script_is_no_hang_but_a_blocked_loop_is(tmp_path):
    flag = "--busy-reply-threshold=1"
    with ServerProcess.start(tmp_path, flag) as server, Wire(server.port) as wire:
        with Wire(server.port) as other:
            wire.send("EVAL", "while true do end", 0)
            until(lambda: server.logged("has run for"))
            assert not why_not("--live", server.url)
            other.call("SCRIPT", "KILL")

        wire.send("DEBUG", "SLEEP", 60)
        until(lambda: why_not("--live", server.url, 0.2) == "no reply within 0.2 s")
        assert why_not("--ready", server.url, 0.05)
        server.kill()


def test_a_server_that_loads_is_live_and_not_ready(tmp_path):
    """Its load waits for the ACL file, which is a pipe."""
    os.mkfifo(users := tmp_path / "users")
    port = free_port()
    url = f"redis://{HOST}:{port}"
    flags = f"--aclfile={users}", f"--port={port}"
    with ThreadPoolExecutor() as pool:
        starting = pool.submit(ServerProcess.start, tmp_path / "data", *flags)
        try:
            until(lambda: "not loaded" in why_not("--ready", url))
            assert not why_not("--live", url)
        finally:
            users.write_text("")
        with starting.result():
            assert not why_not("--ready", url)


@pytest.mark.slow
def test_a_node_is_about_its_own_processes(tmp_path):
    with Node(tmp_path, 2) as node:
        until(lambda: not why_not("--ready", node.url))
        children = node.children()
        for name in ("shard 1", "router 0"):
            with stopped(children[name]):
                until(lambda: f"from {name} within" in why_not("--live", node.url, 0.2))  # noqa: B023
        with stopped(node.server.pid):
            assert why_not("--live", node.url, 0.05)
        environment = {"FELIX_ROUTERS": "0", "FELIX_PORT": str(free_port())}
        environment["FELIX_REDIRECT_PORT"] = str(node.redirect_port)
        check_ready(["--ready", "--timeout=30"], environment)


@contextmanager
def locked(url, table):
    with asyncio.Runner() as runner:
        connection = runner.run(asyncpg.connect(url))
        runner.run(connection.execute(f"begin; lock table {table}"))
        try:
            yield
        finally:
            runner.run(connection.close())


@pytest.mark.slow
def test_a_node_is_ready_with_its_standbys_and_not_while_it_stops(tmp_path, database):
    with Node(tmp_path, 2, database) as first, ExitStack() as stack:
        until(lambda: not why_not("--ready", first.url))
        with locked(database, "felixresp_1.frame"):  # A standby cannot load.
            second = stack.enter_context(Node(tmp_path, 2, database))
            loading = "shard 1: it has not loaded the data yet"
            until(lambda: why_not("--ready", second.url) == loading)
            assert not why_not("--live", second.url)
            assert not why_not("--ready", first.url)
        until(lambda: not why_not("--ready", second.url))

        with locked(database, "felixresp.node, felixresp_1.node"):  # It cannot leave.
            os.kill(first.server.pid, signal.SIGTERM)
            until(lambda: why_not("--ready", first.url) == "it is shutting down")
            assert not why_not("--ready", second.url)


@pytest.mark.slow
@pytest.mark.usefixtures("postgresql")
def test_an_outage_of_postgresql_fails_no_probe(tmp_path):
    with ExitStack() as stack:
        postgres = stack.enter_context(Postgres())
        flags = store_flags(postgres.url)
        servers = [
            stack.enter_context(ServerProcess.start(tmp_path, *flags)) for _ in range(2)
        ]
        servers.append(stack.enter_context(Node(tmp_path, 1, postgres.url)))
        until(lambda: not any(why_not("--ready", each.url) for each in servers))
        until(
            lambda: (
                len(query(postgres.url, "select from felixresp.node where ready")) == 2
            )
        )

        postgres.stop("immediate")
        until(lambda: why_not("--url", servers[0].url, 0.1))  # Plain ping.

        for flag in ("--live", "--ready"):
            assert [why_not(flag, each.url) for each in servers] == ["", "", ""]
        servers[0].kill()
        servers[1].kill()


@pytest.mark.slow
def test_a_node_gets_ready_while_the_second_postgresql_is_down(tmp_path, database):
    create(database, 1)
    with Postgres() as second:
        assert grow(database, 2, "--to", second.url) == 0

    with Node(tmp_path, 2, database) as node:
        until(lambda: not why_not("--ready", node.url))
        # The shard has given up once, and its next process waits for PostgreSQL.
        until(lambda: "shard 1: PostgreSQL does not answer" in node.log)
        assert not why_not("--ready", node.url)
