"""A command on many dead letters has several turns, and the others theirs between."""

from __future__ import annotations

import gc
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import pytest

from felixresp.clock import SystemClock
from felixresp.commands.groups.dlq import xdlq_scan
from felixresp.config import Settings
from felixresp.server.server import Server
from felixresp.system.gc_tuning import gc_paused
from tests.server.running import Peer, RunningServer
from tests.support.memory_store import MemoryStore
from tests.support.wire import Lost, Refused

DEAD = 10
AT_ONCE = 2  # letters in a turn
TURNS = DEAD // AT_ONCE


@dataclass
class Time:
    """It stands still, or passes whenever somebody looks."""

    now_ns: int = 0
    step_ns: int = 0

    def __call__(self) -> int:
        self.now_ns += self.step_ns
        return self.now_ns


@pytest.fixture
def time() -> Time:
    return Time()


IDS = [f"{number}-0" for number in range(1, DEAD + 1)]


@pytest.fixture
def running(monkeypatch: pytest.MonkeyPatch, time: Time) -> Iterator[RunningServer]:
    """A stream of entries of which all but the last are dead."""
    monkeypatch.setattr(xdlq_scan, "STEP", AT_ONCE)
    with RunningServer(MemoryStore(Settings()), SystemClock(time)) as server:
        make_dead_letters(server.connect())
        yield server


def make_dead_letters(client: Peer) -> None:
    client.call("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
    for id_ in IDS:
        client.call("XADD", "s", id_, "f", "v")
    client.call("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")
    client.call("XNACK", "s", "g", "FATAL", "IDS", DEAD, *IDS)
    client.call("XADD", "s", f"{DEAD + 1}-0", "f", "v")


def begin(
    running: RunningServer, *meanwhile: Sequence[str | int], verb: str = "REDRIVE"
) -> tuple[Peer, Peer]:
    """A client that puts all of them back, and another that asks for this between."""
    client, other = running.connect(), running.connect()
    for peer in (client, other):
        peer.call("PING")
    with running.stopped():
        client.send("XDLQ", verb, "s", "g", "ALL")
        client.send("XDLQ", "LEN", "s", "g")
        for command in meanwhile:
            other.send(*command)
    return client, other


def hold(running: RunningServer) -> tuple[Peer, Peer]:
    """It stands still after its first turn."""
    client, other = begin(running, ("CLIENT", "PAUSE", 1_000_000, "WRITE"))
    assert other.read() == b"OK"
    assert other.call("XDLQ", "LEN", "s", "g") == DEAD - AT_ONCE
    return client, other


@pytest.mark.parametrize("verb", ["REDRIVE", "DISCARD"])
def test_the_others_have_their_turn_and_what_is_behind_it_waits(
    running: RunningServer, verb: str
) -> None:
    client, other = begin(running, ("XDLQ", "LEN", "s", "g"), verb=verb)

    assert other.read() == DEAD - AT_ONCE
    assert client.read() == DEAD
    assert client.read() == 0


def test_only_letters_that_were_listed_are_taken_and_each_once(
    running: RunningServer,
) -> None:
    again = ["1-0", "2-0", f"{DEAD + 1}-0"]
    client, other = begin(
        running,
        ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">"),
        ("XNACK", "s", "g", "FATAL", "IDS", len(again), *again),
    )

    other.read()
    assert other.read() == len(again)
    assert client.read() == DEAD
    assert client.read() == len(again)


def test_a_transaction_does_it_at_once(running: RunningServer) -> None:
    client, other = running.connect(), running.connect()
    for peer in (client, other):
        peer.call("PING")
    with running.stopped():
        for command in (("MULTI",), ("XDLQ", "REDRIVE", "s", "g", "ALL"), ("EXEC",)):
            client.send(*command)
        other.send("XDLQ", "LEN", "s", "g")

    assert other.read() == 0
    assert [client.read() for _ in range(3)][-1] == [DEAD]


def test_it_is_one_call(running: RunningServer, time: Time) -> None:
    monitor, client = running.connect(), running.connect()
    client.call("CONFIG", "SET", "slowlog-log-slower-than", TURNS * 1000)
    monitor.call("MONITOR")
    time.step_ns = 1_000_000

    client.call("XDLQ", "REDRIVE", "s", "g", "ALL")
    client.call("PING")

    assert b"REDRIVE" in monitor.read()
    assert b"PING" in monitor.read()
    assert [entry[2] for entry in client.call("SLOWLOG", "GET")] == [TURNS * 1000]
    (calls,) = running.look(lambda s: s.statistics.of_command(b"xdlq|redrive"))
    assert (calls.count, calls.ns) == (1, TURNS * time.step_ns)


def test_who_is_gone_leaves_the_rest_on_the_list(running: RunningServer) -> None:
    client, other = running.connect(), running.connect()
    client.call("PING")
    connected = running.look(lambda server: len(server.connections()))

    with running.stopped():
        client.send("XDLQ", "REDRIVE", "s", "g", "ALL")
        client.close()
    running.until(lambda server: len(server.connections()) < connected)

    assert 0 < other.call("XDLQ", "LEN", "s", "g") < DEAD


def test_a_stop_leaves_the_rest_on_the_list(running: RunningServer) -> None:
    def left(server: Server) -> int:
        stream = server.dataset.keyspace.stream(0, b"s")
        assert stream is not None
        return len(stream.groups[b"g"].dead_letters.listed)

    client, _ = hold(running)

    running.look(lambda server: server.stopped.set())

    with pytest.raises(Lost):
        client.read()
    assert left(running.server) == DEAD - AT_ONCE


@pytest.mark.parametrize(
    ("command", "text"),
    [
        (("ACL", "SETUSER", "default", "-xdlq|redrive"), "no permissions"),
        (("XGROUP", "DESTROY", "s", "g"), "consumer group"),
    ],
)
def test_it_ends_where_it_may_not_go_on(
    running: RunningServer, command: Sequence[str], text: str
) -> None:
    client, other = begin(running, command)

    other.read()
    with pytest.raises(Refused, match=text):
        client.read()


def test_who_rests_on_lost_changes_hears_nothing(running: RunningServer) -> None:
    client, _ = hold(running)

    running.look(lambda server: server.dataset.store.fence())

    with pytest.raises(Lost):
        client.read()


@pytest.mark.parametrize(
    "words", ["LIST s g", "SCAN s g 0", "REASONS s g", "DISCARD s g ALL"]
)
def test_what_its_turns_needed_is_freed_without_a_search(
    running: RunningServer, words: str
) -> None:
    def count_walks(_: Server) -> int:
        return sum(type(each) is xdlq_scan.Scan for each in gc.get_objects())

    client = running.connect()
    with gc_paused():
        before = running.look(count_walks)

        assert client.call("XDLQ", *words.split())

        assert running.look(count_walks) == before
