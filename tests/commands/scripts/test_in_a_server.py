"""Scripts in a running server: stored, undone, killed, monitored and tracked."""

from __future__ import annotations

from pathlib import Path

import pytest
from redis.exceptions import ResponseError

from felixresp.protocol.preamble import make_preamble
from tests.server.running import STORES, Peer, RunningServer
from tests.support.postgresql import store_flags
from tests.support.server_process import ServerProcess
from tests.support.snapshots import copy_directory
from tests.support.waiting import until
from tests.support.wire import Wire

LIBRARY = "#!lua name=l\nredis.register_function('f', function() return 'f' end)"
WRITE_AND_SPIN = """
redis.call('set', 'k', 'script') redis.call('xadd', 's', '*', 'f', 'v')
redis.call('publish', 'news', 'x') while true do end"""


def is_busy(client: Wire) -> bool:
    try:
        client.call("PING")
    except ResponseError as error:
        return str(error).startswith("BUSY")
    return False


def call_stored(client: Wire, sha1: bytes) -> list[object]:
    calls = [["MULTI"], ["EVALSHA", sha1, 0], ["FCALL", "f", 0], ["EXEC"]]
    return client.call_many(calls)[-1]


def copy_of(directory: Path) -> Path:
    """What a crash would leave now."""
    copy = directory.with_name("copy")
    copy_directory(directory, copy)
    return copy


@pytest.mark.parametrize("saved", [False, True], ids=["journal", "checkpoint"])
def test_scripts_and_libraries_outlive_a_crash(tmp_path: Path, saved: bool) -> None:
    with RunningServer(STORES["journal"](tmp_path / "data")) as running:
        client = running.connect()
        flushed = client.call("SCRIPT", "LOAD", "return 0")
        client.call("FUNCTION", "LOAD", LIBRARY.replace("'f'", "'g'"))
        client.call_many([["SAVE"], ["SCRIPT", "FLUSH"]])
        sha1 = client.call("EVAL", "return redis.sha1hex(ARGV[1])", 0, "return 1")
        client.call("EVAL", "return 1", 0)
        client.call("FUNCTION", "LOAD", "REPLACE", LIBRARY)
        client.call_many([["FLUSHALL"], ["SAVE" if saved else "PING"]])
        with pytest.raises(ResponseError, match="failed"):
            client.call("EVAL", "redis.call('rpush', 'kept', 1) error('failed')", 0)
        copy = copy_of(tmp_path / "data")

    with RunningServer(STORES["journal"](copy)) as running:
        client = running.connect()
        assert call_stored(client, sha1) == [1, b"f"]
        assert client.call("LLEN", "kept") == 1  # A failed script keeps its writes.
        assert client.call("SCRIPT", "EXISTS", flushed) == [0]
        with pytest.raises(ResponseError, match="Function not found"):
            client.call("FCALL", "g", 0)


def check_undone(client: Wire) -> None:
    """The transaction is undone, and the write just before it stays."""
    with pytest.raises(ResponseError, match="its writes are undone"):
        client.call_many([
            ["SET", "k", "earlier"],
            ["MULTI"], ["SET", "other", 1], ["EVAL", WRITE_AND_SPIN, 0], ["EXEC"],
        ])  # fmt: skip
    assert client.call("MGET", "k", "other") == [b"earlier", None]
    assert client.call("EXISTS", "s") == 0


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["journal", "memory late"])
def test_a_script_that_runs_too_long_is_undone(tmp_path: Path, kind: str) -> None:
    store = STORES[kind](tmp_path)
    with RunningServer(store, script_time_limit_ms=300) as running:
        client, reader, subscriber = (running.connect() for _ in range(3))
        subscriber.call("SUBSCRIBE", "news")
        reader.send("XREAD", "BLOCK", 0, "STREAMS", "s", "$")
        running.until_blocked(1)

        check_undone(client)

        client.call_many([["XADD", "s", "1-1", "f", "v"], ["PUBLISH", "news", "y"]])
        assert reader.read() == [[b"s", [[b"1-1", [b"f", b"v"]]]]]
        assert subscriber.read() == [b"message", b"news", b"y"]


@pytest.mark.parametrize("kind", ["journal", "memory late"])
def test_undoing_a_script_spares_the_commands_around_it(
    tmp_path: Path, kind: str
) -> None:
    store = STORES[kind](tmp_path)
    with RunningServer(store, script_time_limit_ms=100) as running:
        client, worker, listener = (running.connect() for _ in range(3))
        client.call_many([
            ["RPUSH", "q", "a", "b"], ["CONFIG", "SET", "notify-keyspace-events", "KA"],
        ])  # fmt: skip
        listener.call("SUBSCRIBE", "__keyspace@0__:idle")
        worker.send("BLPOP", "idle", 0)
        running.until_blocked(1)

        with running.stopped():
            client.send("BLPOP", "q", 0)
            client.send("EVAL", "redis.call('rpush', 'idle', 1) while 1 do end", 0)
            client.send("LPUSH", "idle", "later")

        assert client.read() == [b"q", b"a"]
        with pytest.raises(ResponseError, match="its writes are undone"):
            client.read()
        assert client.read() == 1
        assert worker.read() == [b"idle", b"later"]
        assert listener.read()[2] == b"lpush"
        assert client.call("LRANGE", "q", 0, -1) == [b"b"]


def test_a_busy_script_is_killed_and_never_reaches_the_disk(tmp_path: Path) -> None:
    store = STORES["journal"](tmp_path / "data")
    with RunningServer(store, busy_reply_threshold=1) as running:
        client, leaver = running.connect(), running.connect()
        client.call("SET", "k", "earlier")
        with running.stopped():  # So that an uncommitted write precedes the script.
            client.send("SET", "other", 1)
            client.send("EVAL", WRITE_AND_SPIN, 0)
        until(lambda: running.server.scripting.running)
        store._checkpointer._requested = True  # The next commit would begin one.
        killer = running.connect()
        try:
            leaver.close()
            assert is_busy(killer)
            copy = copy_of(tmp_path / "data")
            with pytest.raises(ResponseError, match="only call SCRIPT KILL"):
                killer.call("FUNCTION", "KILL")
        finally:
            assert killer.call("SCRIPT", "KILL") == b"OK"
        assert client.read() == b"OK"
        with pytest.raises(ResponseError, match=r"killed by user.*undone"):
            client.read()
        assert killer.call("MGET", "k", "other") == [b"earlier", b"1"]
        running.until(lambda server: len(server.connections()) == 2)

    with RunningServer(STORES["journal"](copy)) as running:
        assert running.connect().call("GET", "k") == b"earlier"


def test_a_scripts_commands_are_monitored_counted_and_tracked(tmp_path: Path) -> None:
    with RunningServer(STORES["memory"](tmp_path)) as running:
        client, monitor = running.connect(), running.connect()
        listener: Peer = running.connect()
        target = listener.call("CLIENT", "ID")
        listener.call("SUBSCRIBE", "__redis__:invalidate")
        client.call("CLIENT", "TRACKING", "ON", "REDIRECT", target)
        monitor.call("MONITOR")

        with pytest.raises(ResponseError, match="not an integer"):
            client.call(
                "EVAL", "redis.call('get', 'k') redis.call('incrby', 1, 'x')", 0
            )
        client.call("SET", "k", 1)

        assert b'"EVAL"' in monitor.read()
        assert monitor.read().endswith(b'[0 lua] "get" "k"')
        assert listener.read()[2] == [b"k"]
        info = client.call("INFO", "commandstats", "errorstats")
        assert b"cmdstat_get:calls=1," in info
        assert b"errorstat_ERR:count=1\r" in info


def test_a_proxied_client_is_judged_by_its_own_address(tmp_path: Path) -> None:
    with RunningServer(STORES["memory"](tmp_path), protected_mode="no") as running:
        running.look(lambda server: setattr(server, "_secret", "s"))
        sock = running.connect_raw()
        preamble = make_preamble("s", b"192.0.2.1:9", b"plain", b"here:1", b"n")
        sock.sendall(preamble + b'EVAL "return 1" 0\r\n')
        with sock.makefile("rb") as replies:
            assert replies.readline() == b"+\r\n"
            assert b"--enable-scripts yes" in replies.readline()


@pytest.mark.slow
def test_over_postgresql_a_long_script_is_undone_and_a_new_primary_has_the_scripts(
    tmp_path: Path, database: str
) -> None:
    flags = *store_flags(database), "--script-time-limit-ms", "2100"
    with (
        ServerProcess.start(tmp_path / "a", *flags) as first,
        Wire(first.port) as client,
    ):
        sha1 = client.call("SCRIPT", "LOAD", "return 1")
        client.call_many([["SAVE"], ["FUNCTION", "LOAD", LIBRARY]])
        with ServerProcess.start(tmp_path / "b", *flags) as standby:
            check_undone(client)  # A failover meanwhile would disconnect the client.
            first.terminate()
            with Wire(standby.port) as later:
                assert call_stored(later, sha1) == [1, b"f"]
                assert later.call("MGET", "k", "other") == [b"earlier", None]
