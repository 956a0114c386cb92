"""What other clients get while a script runs. The replies are those of Redis 8.8."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from felixresp.cli.ping import check_ready
from felixresp.config import Settings
from felixresp.protocol.preamble import GREETING, make_preamble
from tests.server.long_scripts.spinning import SPIN, pass_time, spinning
from tests.server.running import STORES, RunningServer, read_to_end
from tests.support.memory_store import MemoryStore
from tests.support.waiting import WAIT_S, until
from tests.support.wire import entry_ids

pytestmark = pytest.mark.slow(everywhere=True)

BUSY = (
    "BUSY Redis is busy running a script."
    " You can only call SCRIPT KILL or SHUTDOWN NOSAVE."
)
ABORTED = f"-EXECABORT Transaction discarded because of: {BUSY}"
READ = ("XREADGROUP", "GROUP", "g")


@pytest.fixture
def running() -> Iterator[RunningServer]:
    with RunningServer(MemoryStore(Settings()), busy_reply_threshold=1) as server:
        yield server


def ask(sock: socket.socket, *lines: str) -> list[str]:
    """For replies of one line."""
    sock.sendall("".join(f"{line}\r\n" for line in lines).encode())
    with sock.makefile() as replies:
        return [replies.readline().rstrip() for _ in lines]


def test_transactions_fail_at_once(running: RunningServer) -> None:
    early, failed, patient, late = (running.connect_raw() for _ in range(4))
    for client in (early, failed, patient):
        ask(client, "MULTI", "INCR n")

    with spinning(running):
        assert ask(early, "EXEC", "DISCARD") == [ABORTED, "-ERR DISCARD without MULTI"]
        assert ask(failed, "INCR n") == [f"-{BUSY}"]
        assert ask(late, "WATCH n", "MULTI", "INCR n", "EXEC") == [
            "+OK", "+OK", f"-{BUSY}", ABORTED
        ]  # fmt: skip

    assert ask(failed, "EXEC")[0].startswith("-EXECABORT")
    assert ask(patient, "EXEC") == ["*1"]
    assert running.connect().call("GET", "n") == b"1"
    info = running.connect().call("INFO", "errorstats")
    assert b"errorstat_BUSY:count=2\r" in info


def test_requests_that_touch_no_data_are_answered(running: RunningServer) -> None:
    with spinning(running):
        client = running.connect_raw()
        assert ask(client, "UNWATCH", "RESET", "GET", "SHUTDOWN", "QUIT") == [
            "+OK", "+RESET", "-ERR wrong number of arguments for 'get' command",
            f"-{BUSY}", "+OK",
        ]  # fmt: skip
        assert read_to_end(client) == b""


def test_shutdown_nosave_undoes_the_script_and_stops(tmp_path: Path) -> None:
    store = STORES["journal"](tmp_path)
    with RunningServer(store, busy_reply_threshold=1, requirepass="p") as running:
        caller, other = running.connect_raw(), running.connect_raw()
        ask(caller, "AUTH p", "SET k earlier")
        caller.sendall(f"EVAL \"redis.call('set', 'k', 1) {SPIN}\" 0\r\n".encode())
        run = until(lambda: running.server.scripting.running)
        try:
            assert ask(other, "SHUTDOWN NOSAVE")[0].startswith("-NOAUTH")
            assert ask(other, "AUTH p", "SHUTDOWN NOSAVE") == ["+OK", ""]
        finally:
            run.killed = True

    with RunningServer(STORES["journal"](tmp_path)) as running:
        assert running.connect().call("GET", "k") == b"earlier"


@pytest.mark.parametrize("threshold", [0, 3_600_000])
def test_before_the_threshold_only_the_health_check_is_answered(threshold: int) -> None:
    store = MemoryStore(Settings())
    with RunningServer(store, busy_reply_threshold=threshold) as running:
        client, url = running.connect(), f"redis://127.0.0.1:{running.port}"
        with spinning(running):
            client.send("INCR", "n")
            check_ready([url, f"--timeout={WAIT_S}"], {})
            assert not client.has_reply()
        assert client.read() == 1


def test_clients_that_came_and_went_do_not_fill_maxclients() -> None:
    store = MemoryStore(Settings())
    with RunningServer(store, busy_reply_threshold=1, maxclients=3) as running:
        with spinning(running):
            for number in range(6):
                with running.connect_raw() as client:
                    if number % 2:
                        assert ask(client, "WATCH k", "PING") == ["+OK", f"-{BUSY}"]
                    else:  # It leaves with a reply unread, which resets the connection.
                        client.sendall(b"PING\r\n")
                        client.recv(1)
                until(lambda: len(running.server.connections()) == 1)
            until(lambda: not running.server.ready_queue)
        assert not running.look(lambda s: s.dataset.keyspace.watches.versions)


def test_a_standby_is_greeted_while_a_commit_waits(running: RunningServer) -> None:
    running.look(lambda server: setattr(server, "_secret", "s"))
    committer = running.server.dataset.committer
    with spinning(running):
        committer.watermark += 1
        relay = running.connect_raw()
        relay.sendall(make_preamble("s", b"127.0.0.1:9", b"plain", b"a:1", b"n"))
        assert relay.recv(100) == GREETING
        assert ask(relay, "PING") == [f"-{BUSY}"]
        committer.watermark -= 1


@pytest.mark.parametrize("first", ["", "redis.call('set', 'k', 1)"], ids=["", "undone"])
def test_the_time_of_a_script_counts_for_no_claim(
    running: RunningServer, first: str
) -> None:
    alice, bob = running.connect(), running.connect()
    bob.call_many([
        ["XGROUP", "CREATE", "s", "g", 0, "MKSTREAM"], ["CONFIG", "SET", "timeout", 50],
        ["XADD", "s", "1-1", "f", "v"],
    ])  # fmt: skip
    alice.call(*READ, "alice", "STREAMS", "s", ">")

    with spinning(running, first):
        assert ask(running.connect_raw(), "XACK s g 1-1") == [f"-{BUSY}"]
        pass_time(running, 600_000)

    assert bob.call(*READ, "bob", "BLOCK", 1, "STREAMS", "s", ">") is None
    running.look(lambda _: pass_time(running, 40_000))
    reply = bob.call(*READ, "bob", "BLOCK", 1, "STREAMS", "s", ">")
    assert entry_ids(reply) == [b"1-1"]


@pytest.mark.parametrize(
    ("grace_ms", "timeout_ms", "later_ms"),
    [(300_000, 900_000, 400_000), (-1, 30_000, 15_000)],
    ids=["configured", "default"],
)
def test_a_worker_keeps_its_time_to_reconnect(running, grace_ms, timeout_ms, later_ms):
    alice, bob = running.connect(), running.connect()
    bob.call_many([
        ["CONFIG", "SET", "group-disconnect-grace-ms", grace_ms],
        ["CONFIG", "SET", "group-visibility-timeout-ms", timeout_ms],
        ["XGROUP", "CREATE", "s", "g", 0, "MKSTREAM"], ["XADD", "s", "1-1", "f", "v"],
    ])  # fmt: skip
    alice.call(*READ, "alice", "STREAMS", "s", ">")
    running.look(lambda _: pass_time(running, 1000))  # Or it may work unconnected.
    alice.close()
    running.until(lambda server: len(server.connections()) == 1)

    with spinning(running):
        assert ask(running.connect_raw(), "PING") == [f"-{BUSY}"]
        pass_time(running, 3_600_000)

    assert bob.call(*READ, "bob", "BLOCK", 1, "STREAMS", "s", ">") is None
    running.look(lambda _: pass_time(running, later_ms))
    reply = bob.call(*READ, "bob", "BLOCK", 1, "STREAMS", "s", ">")
    assert entry_ids(reply) == [b"1-1"]


def test_a_script_that_waits_for_time_ends_and_its_keys_do_not_expire() -> None:
    text = """
    redis.call('SET', 'k', 'v', 'PX', 1)
    local function now() return table.concat(redis.call('TIME'), ' ') end
    local began = now()
    while now() == began do end
    return redis.call('GET', 'k')"""
    with RunningServer(MemoryStore(Settings()), script_time_limit_ms=20_000) as running:
        assert running.connect().call("EVAL", text, 0) == b"v"
