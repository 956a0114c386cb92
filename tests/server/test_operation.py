"""SAVE, DEBUG RELOAD, CLIENT PAUSE and REPLY, and what INFO counts, over sockets."""

from __future__ import annotations

import errno
import socket
from pathlib import Path

import pytest

from felixresp.config import Settings
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.server.effects import end_pause
from felixresp.server.server import Server
from felixresp.storage.base import Recovered, StoreError
from tests.server.running import Peer, RunningServer, journal_store, read_to_end
from tests.support.memory_store import MemoryStore
from tests.support.snapshots import copy_directory
from tests.support.wire import Lost, Refused, entry_ids, named


def info(client: Peer, section: str) -> dict[str, str]:
    lines = client.call("INFO", section).decode().splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)


def calls(client: Peer, command: str) -> dict[str, str]:
    """What INFO commandstats tells of a command."""
    line = info(client, "commandstats")[f"cmdstat_{command}"]
    return dict(pair.split("=") for pair in line.split(","))


def test_everything_is_there_after_a_reload_and_goes_on(running: RunningServer) -> None:
    client, other = running.connect(), running.connect()
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    other.call("SELECT", 3)
    other.call("SET", "a", 1)

    for number in range(1, 4):
        client.call("XADD", "s", f"{number}-1", "f", "v")
        client.call("DEBUG", "RELOAD")

    assert [entry[0] for entry in client.call("XRANGE", "s", "-", "+")] == [
        b"1-1",
        b"2-1",
        b"3-1",
    ]
    assert other.call("GET", "a") == b"1"
    polled = client.call("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")
    assert entry_ids(polled) == [b"1-1", b"2-1", b"3-1"]
    assert client.call("XACK", "s", "g", "1-1", "2-1", "3-1") == 3


def test_claims_stand_after_a_reload_as_after_a_clean_restart(tmp_path: Path) -> None:
    with RunningServer(journal_store(tmp_path)) as running:
        client = running.connect()
        client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
        client.call("XADD", "s", "1-1", "f", "v")
        client.call("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")

        client.call("DEBUG", "LOADAOF")

        other = client.call("XREADGROUP", "GROUP", "g", "d", "STREAMS", "s", ">")
        assert other is None
        assert client.call("XPENDING", "s", "g")[0] == 1


def test_waiting_clients_and_monitors_stay_through_a_reload(
    running: RunningServer,
) -> None:
    client, waiting, watching = (running.connect() for _ in range(3))
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    waiting.send("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "s", ">")
    running.until_blocked(1)
    watching.call("MONITOR")

    client.call("DEBUG", "RELOAD")
    client.call("XADD", "s", "1-1", "f", "v")

    assert entry_ids(waiting.read()) == [b"1-1"]
    assert b'"XADD"' in watching.read()


class OpensOnce(MemoryStore):
    opened = False

    def open(self, keyspace: Keyspace) -> Recovered:
        if self.opened:
            msg = "it is damaged"
            raise StoreError(msg)
        self.opened = True
        return super().open(keyspace)


def test_a_store_that_cannot_be_opened_again_ends_the_server() -> None:
    with RunningServer(OpensOnce(Settings())) as running:
        client = running.connect()

        with pytest.raises(Lost):
            client.call("DEBUG", "RELOAD")

        assert running.deaths == ["the store cannot be opened again: it is damaged"]


@pytest.mark.parametrize("step", ["close", "open"])
def test_so_does_a_reload_that_fails_in_any_other_way(step, monkeypatch, capfd):
    def fail(*_):
        monkeypatch.undo()
        msg = "a bug"
        raise ValueError(msg)

    with RunningServer(MemoryStore(Settings())) as running:
        client = running.connect()
        monkeypatch.setattr(MemoryStore, step, fail)

        with pytest.raises(Lost):
            client.call("DEBUG", "RELOAD")

        assert running.deaths == ["the store cannot be opened again: a bug"]
        assert "ValueError: a bug" in capfd.readouterr().err


def _no_space(*_: object) -> bytes:
    raise OSError(errno.ENOSPC, "No space left on device")


def test_a_reload_that_cannot_store_everything_forgets_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with RunningServer(journal_store(tmp_path)) as running:
        client = running.connect()
        client.call("XADD", "s", "1-1", "f", "v")
        monkeypatch.setattr("felixresp.storage.formats.records.encode_node", _no_space)

        for words in (["DEBUG", "RELOAD"], ["SAVE"]):
            with pytest.raises(Refused, match="No space left on device"):
                client.call(*words)

        monkeypatch.undo()
        assert client.call("SAVE") == b"OK"
        assert client.call("DEBUG", "RELOAD") == b"OK"
        assert client.call("XLEN", "s") == 1


@pytest.mark.slow
def test_a_claim_before_a_reload_that_failed_is_not_doubled_by_a_crash(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data, left = tmp_path / "data", tmp_path / "left"
    with RunningServer(journal_store(data)) as running:
        client, reader = running.connect(), running.connect()
        client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
        reader.send("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "s", ">")
        running.until_blocked(1)
        for words in ("MULTI", "XADD s 1-1 f v", "DEBUG RELOAD"):
            client.call(*words.split())
        monkeypatch.setattr("felixresp.storage.formats.records.encode_node", _no_space)

        with pytest.raises(Refused, match="No space left on device"):
            client.call("EXEC")  # the reader is served before everything is stored

        monkeypatch.undo()
        assert entry_ids(reader.read()) == [b"1-1"]
        running.until(lambda server: not server.dataset.store.saving)
        copy_directory(data, left)

    with RunningServer(journal_store(left)) as running:
        pending = running.connect().call("XPENDING", "s", "g")
        assert pending == [1, b"1-1", b"1-1", [[b"c", b"1"]]]


@pytest.mark.slow
def test_claims_that_a_crash_ended_are_written_down_without_a_command(
    tmp_path: Path,
) -> None:
    data, left = tmp_path / "data", tmp_path / "left"
    with RunningServer(journal_store(data)) as running:
        client = running.connect()
        client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
        client.call("XADD", "s", "1-1", "f", "v")
        client.call("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")
        client.call("WAITAOF", 1, 0, 0)
        copy_directory(data, left)

    store = journal_store(left)
    with RunningServer(store) as running:
        # else a checkpoint would overtake them
        running.until(lambda server: not server.dataset.keyspace.ledger.changes)
        running.until(lambda server: server.dataset.committer.idle)
        assert running.server.dataset.committer.durable == 1


def test_save_is_done_when_it_answers(tmp_path: Path) -> None:
    with RunningServer(journal_store(tmp_path)) as running:
        client = running.connect()
        client.call("SET", "a", 1)
        assert info(client, "persistence")["rdb_changes_since_last_save"] == "1"

        assert client.call("SAVE") == b"OK"

        assert info(client, "persistence")["rdb_changes_since_last_save"] == "0"
        store = running.look(lambda server: server.dataset.store)
        assert store.statistics.checkpoints == 1


def test_bgsave_is_done_soon(tmp_path: Path) -> None:
    with RunningServer(journal_store(tmp_path)) as running:
        client = running.connect()
        client.call("SET", "a", 1)

        assert client.call_many([["BGSAVE"], ["SET", "b", 1], ["BGREWRITEAOF"]]) == [
            b"Background saving started",
            b"OK",
            b"Background append only file rewriting scheduled",
        ]

        running.until(
            lambda server: not server.saving and not server.dataset.store.saving
        )
        assert info(client, "persistence")["rdb_changes_since_last_save"] == "0"
        assert info(client, "persistence")["rdb_bgsave_in_progress"] == "0"


def test_a_pause_ends_by_itself(running: RunningServer) -> None:
    client = running.connect()

    client.call("CLIENT", "PAUSE", 5)

    assert client.call("PING") == b"PONG"
    assert running.look(lambda server: server.pause) is None


def test_a_paused_pipeline_keeps_its_order(running: RunningServer) -> None:
    client, writer = running.connect(), running.connect()
    client.call("CLIENT", "PAUSE", 100_000, "WRITE")
    writer.send("GET", "a")
    writer.send("SET", "a", 1)
    writer.send("GET", "a")
    assert writer.read() is None
    running.until(lambda server: any(c.blocked for c in server.connections()))

    client.call("CLIENT", "UNPAUSE")

    assert [writer.read(), writer.read()] == [b"OK", b"1"]


def test_who_ends_a_pause_and_blocks_is_not_run_on(running: RunningServer) -> None:
    client, other = running.connect(), running.connect()
    client.call("CLIENT", "PAUSE", 100_000, "WRITE")
    with running.stopped():  # all of it comes at once
        client.send("CLIENT", "UNPAUSE")
        client.send("XREAD", "BLOCK", 0, "STREAMS", "s", "$")
        client.send("ECHO", "behind it")
    running.until_blocked(1)
    other.call("PING")

    other.call("XADD", "s", "1-1", "f", "v")

    assert client.read() == b"OK"
    assert entry_ids(client.read()) == [b"1-1"]
    assert client.read() == b"behind it"


def test_a_transaction_with_writes_is_held_back_at_exec(running: RunningServer) -> None:
    client, writer = running.connect(), running.connect()
    writer.call_many([["MULTI"], ["SET", "a", 1]])
    client.call("CLIENT", "PAUSE", 100_000, "WRITE")
    writer.send("EXEC")
    running.until(lambda server: any(c.blocked for c in server.connections()))

    client.call("CLIENT", "UNPAUSE")

    assert writer.read() == [b"OK"]


def test_no_key_is_deleted_in_a_pause_because_it_expired(
    running: RunningServer,
) -> None:
    client, listener = running.connect(), running.connect()
    client.call("CONFIG", "SET", "notify-keyspace-events", "Ex")
    listener.call("SUBSCRIBE", "__keyevent@0__:expired")
    client.call("SET", "live", 1)
    client.call("SET", "p", 1, "PX", 60_000)
    client.call("CLIENT", "PAUSE", 100_000, "WRITE")

    running.look(lambda server: expire_now(server, b"p"))

    assert client.call("GET", "p") is None
    assert client.call("KEYS", "*") == [b"live"]
    assert client.call("RANDOMKEY") == b"live"
    assert client.call("DBSIZE") == 2
    assert not listener.has_reply()
    with running.stopped():  # Both come at once.
        client.send("CLIENT", "UNPAUSE")
        client.send("SET", "p", 2)
    assert [client.read(), client.read()] == [b"OK", b"OK"]
    running.until(lambda _: listener.has_reply())
    assert listener.read() == [b"message", b"__keyevent@0__:expired", b"p"]
    assert [client.call("GET", "p"), client.call("DBSIZE")] == [b"2", 2]


def expire_now(server: Server, key: bytes) -> None:
    keyspace = server.dataset.keyspace
    value = keyspace.get(0, key)
    assert value is not None
    keyspace.set_expiry(value, server.clock.wall_ms() - 1)
    server.dataset.take_changes(server.now_ms)


def test_who_is_held_back_counts_as_blocked(running: RunningServer) -> None:
    client, writer, reader = (running.connect() for _ in range(3))
    writer.call("MULTI")
    reader.send("XREAD", "BLOCK", 0, "STREAMS", "s", "$")
    running.until_blocked(1)
    client.call("CLIENT", "PAUSE", 100_000, "WRITE")

    writer.send("SET", "a", 1)
    running.until(lambda server: sum(c.blocked for c in server.connections()) == 2)

    assert info(client, "clients")["blocked_clients"] == "2"
    assert b" flags=xb " in client.call("CLIENT", "LIST")
    assert client.call("CLIENT", "LIST").count(b" cmd=set ") == 1
    with running.stopped():
        client.send("CLIENT", "UNPAUSE")
        client.send("INFO", "clients")
    assert client.read() == b"OK"
    assert b"blocked_clients:1\r\n" in client.read()


def test_what_is_refused_anyway_is_not_held_back(running: RunningServer) -> None:
    client, other = running.connect(), running.connect()
    client.call("CLIENT", "PAUSE", 100_000)

    for words in (("NOSUCH", "x"), ("GET",)):
        with pytest.raises(Refused):
            other.call(*words)

    running.look(end_pause)
    assert client.call("PING") == b"PONG"


def test_who_is_blocked_gets_nothing_in_a_pause(running: RunningServer) -> None:
    client, waiting, reader = (running.connect() for _ in range(3))
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    waiting.send("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "s", ">")
    reader.send("XREAD", "BLOCK", 0, "STREAMS", "s", 0)
    running.until_blocked(2)

    for words in ("MULTI", "XADD s 1-1 f v", "CLIENT PAUSE 100000 WRITE", "EXEC"):
        client.call(*words.split())

    assert entry_ids(reader.read()) == [b"1-1"]
    assert client.call("XPENDING", "s", "g")[0] == 0
    client.call("CLIENT", "UNPAUSE")
    assert entry_ids(waiting.read()) == [b"1-1"]


def test_who_gives_up_in_a_pause_is_not_obeyed_after_it(running: RunningServer) -> None:
    client, writer = running.connect(), running.connect()
    client.call("CLIENT", "PAUSE", 100_000, "WRITE")
    writer.send("SET", "a", 1)
    running.until(lambda server: any(c.blocked for c in server.connections()))

    writer.close()
    running.until(lambda server: len(server.connections()) == 1)
    client.call("CLIENT", "UNPAUSE")

    assert client.call("GET", "a") is None


def test_with_replies_off_commands_still_run(running: RunningServer) -> None:
    client = running.connect_raw()

    client.sendall(b"CLIENT REPLY OFF\r\nSET a 1\r\nCLIENT REPLY ON\r\nGET a\r\n")

    assert receive(client, 12) == b"+OK\r\n$1\r\n1\r\n"


def receive(sock: socket.socket, count: int) -> bytes:
    data = b""
    while len(data) < count:
        data += sock.recv(count - len(data))
    return data


def test_what_subscribe_says_is_sent_without_replies_too(
    running: RunningServer,
) -> None:
    client = running.connect_raw()

    client.sendall(b"CLIENT REPLY OFF\r\nSUBSCRIBE a\r\nUNSUBSCRIBE a\r\nQUIT\r\n")

    said = read_to_end(client)
    assert said == (
        b"*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n"
        b"*3\r\n$11\r\nunsubscribe\r\n$1\r\na\r\n:0\r\n"
    )


@pytest.mark.slow
def test_entries_that_are_not_sent_keep_nothing_in_memory(
    running: RunningServer,
) -> None:
    client, other = running.connect(), running.connect()
    for _ in range(300):
        client.call("XADD", "s", "*", "f", b"v" * 1000)
    done = running.look(lambda server: server.statistics.total)

    client.send("CLIENT", "REPLY", "OFF")
    client.send("XRANGE", "s", "-", "+")
    running.until_processed(done + 2)

    def pins(server: Server) -> int:
        stream = server.dataset.keyspace.stream(0, b"s")
        assert stream is not None
        return sum(node.pins for node in stream.nodes)

    assert other.call("XLEN", "s") == 300
    assert running.look(pins) == 0


def test_calls_are_counted_by_what_became_of_them(running: RunningServer) -> None:
    client = running.connect()
    client.call("CONFIG", "RESETSTAT")
    client.call("SET", "a", 1)
    client.call_many([["MULTI"], ["GET", "a"], ["EXEC"], ["GET", "a"]])
    for refused in (["GET"], ["XLEN", "a"], ["XLEN"], ["nocommand"]):
        with pytest.raises(Refused):
            client.call(*refused)

    got, measured = calls(client, "get"), calls(client, "xlen")

    assert (got["calls"], got["rejected_calls"], got["failed_calls"]) == ("2", "1", "0")
    assert (measured["calls"], measured["failed_calls"]) == ("1", "1")
    assert info(client, "errorstats") == {
        "errorstat_ERR": "count=3",
        "errorstat_WRONGTYPE": "count=1",
    }


def test_a_blocked_command_that_fails_counts_once(running: RunningServer) -> None:
    client, waiting = running.connect(), running.connect()
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    waiting.send("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "s", ">")
    running.until_blocked(1)

    client.call("DEL", "s")
    with pytest.raises(Refused, match="NOGROUP"):
        waiting.read()

    counted = calls(client, "xreadgroup")
    assert (counted["calls"], counted["failed_calls"]) == ("1", "1")
    assert info(client, "errorstats") == {"errorstat_NOGROUP": "count=1"}


def test_a_command_that_waits_for_its_effect_is_slow(running: RunningServer) -> None:
    client = running.connect()

    client.call("DEBUG", "SLEEP", "0.02")

    slow = {tuple(entry[3]): entry[2] for entry in client.call("SLOWLOG", "GET")}
    assert slow[b"DEBUG", b"SLEEP", b"0.02"] >= 20_000


def test_a_wait_is_in_every_count_of_its_command(running: RunningServer) -> None:
    client = running.connect()
    client.call("CONFIG", "SET", "slowlog-log-slower-than", 0)
    sleep = ["DEBUG", "SLEEP", "0.02"]
    client.call(*sleep)
    client.call_many([["MULTI"], sleep, ["PING"], ["EXEC"]])

    logged = [slow for slow in client.call("SLOWLOG", "GET") if slow[3][0] == b"DEBUG"]
    assert len(logged) == 2
    assert all(slow[2] >= 20_000 for slow in logged)
    assert calls(client, "debug")["calls"] == "2"
    for command in ("debug", "exec"):
        field = f"latency_percentiles_usec_{command}"
        lowest = info(client, "latencystats")[field].split(",")[0]
        assert float(lowest.removeprefix("p50=")) >= 20_000


def test_a_wait_counts_nothing_that_was_reset_since(running: RunningServer) -> None:
    client = running.connect()
    reset = ["CONFIG", "RESETSTAT"]
    client.call_many([["MULTI"], ["DEBUG", "SLEEP", "0.001"], reset, ["EXEC"]])

    assert "cmdstat_debug" not in info(client, "commandstats")


def test_waitaof_makes_lazy_writes_durable(tmp_path: Path) -> None:
    store = journal_store(tmp_path)
    with RunningServer(store, durability="interval 60000") as running:
        client = running.connect()
        client.call("SET", "a", 1)

        def commits(server: Server) -> int:
            return server.dataset.committer.durable

        before = running.look(commits)

        assert client.call("WAITAOF", 1, 0, 0) == [1, 0]
        assert running.look(commits) == before + 1


def test_client_info_has_the_fields_of_redis(running: RunningServer) -> None:
    client = running.connect()
    client.call("WATCH", "a", "b")

    line = client.call("CLIENT", "INFO").decode()
    fields = dict(field.split("=", 1) for field in line.split())

    assert (fields["watch"], fields["io-thread"]) == ("2", "0")
    assert named(client.call("CLIENT", "TRACKINGINFO"))["flags"] == [b"off"]
