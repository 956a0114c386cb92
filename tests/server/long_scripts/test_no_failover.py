"""A long script in real processes: with a standby, TLS and systemd's watchdog."""

from __future__ import annotations

import socket
import sys
from pathlib import Path

import pytest
import redis
from redis.exceptions import ResponseError

from felixresp.protocol.encoder import encode
from felixresp.system import gil
from tests.commands.driver import Driver
from tests.server.long_scripts.spinning import SPIN
from tests.support.certificates import Authority
from tests.support.needs import needs
from tests.support.postgresql import query, store_flags
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import WAIT_S, until
from tests.support.wire import Wire
from tests.system.test_systemd import told, waiting

# Heartbeats that take longer than hung-primary-ms and the lease together.
BEATS = 7
BUSY_SOON = "--busy-reply-threshold=1"


def wait_for_heartbeats(database: str, port: int, count: int) -> None:
    def beats() -> int:
        rows = query(database, f"select beat from felixresp.node where port = {port}")
        assert rows, "the primary was deposed"
        return int(rows[0][0])

    wanted = beats() + count
    until(lambda: beats() >= wanted)


@pytest.mark.slow
@needs("openssl")
@pytest.mark.parametrize("text", [SPIN, "while true do redis.call('get', 'k') end"])
def test_a_standby_does_not_take_over_and_passes_script_kill_on(
    tmp_path: Path, database: str, text: str
) -> None:
    authority, tls_ports = Authority(tmp_path), (free_port(), free_port())
    certificate, key = identity = authority.issue("server")
    flags = *authority.flags(identity), *store_flags(database), BUSY_SOON
    flags += ("--hung-primary-ms=1000",)
    with (
        ServerProcess.start(
            tmp_path, *flags, f"--tls-port={tls_ports[0]}", port=(port := free_port())
        ),
        ServerProcess.start(
            tmp_path, *flags, f"--tls-port={tls_ports[1]}", port=free_port()
        ),
        Wire(port) as caller,
    ):
        caller.send("EVAL", text, 0)
        wait_for_heartbeats(database, tls_ports[0], BEATS)

        with redis.Redis(
            HOST,
            tls_ports[1],
            socket_timeout=WAIT_S,
            ssl=True,
            ssl_ca_certs=str(authority.file),
            ssl_certfile=str(certificate),
            ssl_keyfile=str(key),
        ) as killer:
            assert killer.script_kill()
        with pytest.raises(ResponseError, match="killed"):
            caller.read()
        assert caller.call("INCR", "n") == 1


@pytest.mark.slow
def test_heartbeats_go_on_during_one_long_call_of_a_library(
    tmp_path: Path, database: str
) -> None:
    """As in table.sort of a million jobs, no hook runs: the GIL must be free."""
    flags = *store_flags(database), "--hung-primary-ms=86400000"
    with (
        ServerProcess.start(tmp_path, *flags) as server,
        Wire(server.port) as caller,
    ):
        caller.call("EVAL", "return 1", 0)
        caller.send("EVAL", "string.find(string.rep('a', 9999), '.-.-.-.-b')", 0)
        wait_for_heartbeats(database, server.port, 3)


@pytest.mark.slow
def test_large_commands_let_the_heartbeat_run() -> None:
    """Another thread can get the GIL only in interpreted code."""
    driver, members = Driver(), [b"%d" % number for number in range(10_000)]
    pairs = [word for member in members for word in (member, member)]
    files: list[str] = []
    for work, wanted in (
        (lambda: driver.run([b"ZADD", b"z", *pairs]), 10_000),
        (lambda: encode(members, 2).split()[2::2], members),
        (lambda: driver.run("ZREMRANGEBYRANK z 0 -2"), 9999),
    ):
        files.clear()
        sys.setprofile(lambda frame, *_: files.append(frame.f_code.co_filename))
        try:
            assert work() == wanted
        finally:
            sys.setprofile(None)
        assert files.count(gil.__file__) > 9


def test_the_watchdog_is_pinged_during_a_script_and_waits_for_its_undoing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "n"))
    monkeypatch.setenv("WATCHDOG_USEC", "600000000")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(tmp_path / "n"))
        with (
            ServerProcess.start(tmp_path / "data", BUSY_SOON) as server,
            Wire(server.port) as caller,
            Wire(server.port) as killer,
        ):
            waiting(manager)
            caller.send("EVAL", f"redis.call('set', 'k', 1) {SPIN}", 0)
            for _ in range(3):
                told(manager, "WATCHDOG=1")
            waiting(manager)
            killer.call("SCRIPT", "KILL")

            told(manager, "WATCHDOG_USEC=3600000000")
            told(manager, "WATCHDOG_USEC=600000000")
