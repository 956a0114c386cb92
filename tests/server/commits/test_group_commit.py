"""What arrives during a turn shares that turn's commit."""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator

import pytest

from felixresp.clock import SystemClock
from felixresp.config import Settings
from tests.server.running import RunningServer, read_to_end
from tests.support.memory_store import MemoryStore


class ManualClockServer:
    """A server whose clock moves only when it is told to."""

    def __init__(self) -> None:
        self.ns = 10**9 - 1
        self.clock = SystemClock(self._ns, wall_ns=self._ns)
        store = MemoryStore(Settings())
        self.running = RunningServer(store, self.clock, enable_debug_command="yes")

    def _ns(self) -> int:
        return self.ns

    def turn(self, meanwhile: Callable[[], None]) -> int:
        """Two clients are served together; the number of the commit that follows."""
        writer, sleeper = self.running.connect(), self.running.connect()
        for client in writer, sleeper:
            client.call("INCR", "before")
        self.clock.sleep = lambda _: meanwhile()
        last = self.last_commit()
        with self.running.stopped():
            writer.send("INCR", "n")
            sleeper.send("DEBUG", "SLEEP", 1)
        assert writer.read() == 1
        return last + 1

    def last_commit(self) -> int:
        return self.running.look(lambda server: server.dataset.committer.durable)


@pytest.fixture
def manual() -> Iterator[ManualClockServer]:
    manual = ManualClockServer()
    with manual.running:
        yield manual


@pytest.mark.parametrize(("took_ms", "commits_more"), [(0, 0), (100, 1)])
def test_a_latecomer_shares_the_commit_unless_the_turn_is_long(
    manual: ManualClockServer, took_ms: int, commits_more: int
) -> None:
    def come() -> None:
        manual.ns += took_ms * 10**6
        late.send("INCR", "n")

    late = manual.running.connect()

    commit = manual.turn(come)

    assert late.read() == 2
    assert manual.last_commit() == commit + commits_more


def test_a_latecomer_has_the_time_at_which_it_came(manual: ManualClockServer) -> None:
    def come() -> None:
        manual.ns += 1
        late.send("TIME")

    late = manual.running.connect()

    manual.turn(come)

    assert late.read() == [b"1", b"0"]


def test_who_ends_its_input_behind_a_poll_gets_its_entries(
    manual: ManualClockServer,
) -> None:
    def come() -> None:
        worker.sendall(b"XREADGROUP GROUP g c STREAMS s >\r\n")
        worker.shutdown(socket.SHUT_WR)

    client, worker = manual.running.connect(), manual.running.connect_raw()
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    client.call("XADD", "s", "*", "f", "the job")

    manual.turn(come)

    assert b"the job" in read_to_end(worker)


def test_who_sends_without_end_does_not_put_the_commit_off(
    manual: ManualClockServer,
) -> None:
    def come() -> None:
        seen.append(manual.running.server.dataset.committer.durable)
        if len(seen) < 100:
            chatty.send("DEBUG", "SLEEP", 1)

    seen: list[int] = []
    chatty = manual.running.connect()
    chatty.send("CLIENT", "REPLY", "OFF")

    commit = manual.turn(come)

    manual.running.until(lambda _: len(seen) == 100)
    assert 1 < seen.index(commit) < 10


def commits_during(manual, first, meanwhile):
    """Run a pipeline of four turns, and call ``meanwhile`` in the first. Returns the
    number of commits before its last turn, and in all."""

    def sleep(_):
        seen.append(manual.running.server.dataset.committer.durable - before)
        if len(seen) == 1:
            meanwhile()

    manual.running.connect().call("INCR", "before")  # Shows that the store blocks.
    seen, before, manual.clock.sleep = [], manual.last_commit(), sleep
    client, look = manual.running.connect_raw(), b"DEBUG SLEEP 1\r\n"
    with manual.running.stopped():
        client.sendall(first + b"\r\n" + look + b"INCR n\r\n" * 400 + look)
        client.shutdown(socket.SHUT_WR)
    assert read_to_end(client).endswith(b":400\r\n+OK\r\n")
    return seen[1], manual.last_commit() - before


def test_the_turns_of_a_pipeline_share_a_commit(manual):
    assert commits_during(manual, b"INCR m", lambda: None) == (0, 1)


@pytest.mark.parametrize("command", ["INCR", "GET"])
def test_no_other_client_waits_for_the_end_of_a_pipeline(manual, command):
    other = manual.running.connect()
    other.call("PING")

    assert commits_during(manual, b"INCR m", lambda: other.send(command, "m")) == (1, 2)


def test_a_long_pipeline_is_answered_in_parts(manual):
    assert commits_during(manual, b"INCR m\r\n" * 2500, lambda: None) == (1, 2)


def test_a_slow_command_ends_the_wait_for_its_pipeline(manual):
    def take_long():
        manual.ns += 10**7

    assert commits_during(manual, b"INCR m", take_long) == (1, 2)


@pytest.mark.parametrize("first", [b"XREADGROUP GROUP g c STREAMS s >", b"GET large"])
def test_deliveries_and_large_replies_do_not_wait_for_their_pipeline(manual, first):
    client = manual.running.connect()
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    client.call("XADD", "s", "*", "f", "the job")
    client.call("SET", "large", "x" * 70_000)

    assert commits_during(manual, b"INCR m\r\n" + first, lambda: None) == (1, 2)
