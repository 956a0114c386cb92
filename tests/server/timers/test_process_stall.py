"""The process stood still: what had arrived by then comes before what ends by time."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from felixresp.config import Settings
from felixresp.server.net import event_loop
from tests.server.running import Peer, RunningServer
from tests.support.memory_store import MemoryStore
from tests.support.wire import entry_ids

LONG_MS = 3_600_000
READ = ("XREADGROUP", "GROUP", "g")


@pytest.fixture(params=["epoll", "asyncio"])
def running(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> Iterator[RunningServer]:
    monkeypatch.setattr(event_loop, "AVAILABLE", request.param == "epoll")
    with RunningServer(MemoryStore(Settings())) as server:
        yield server


@pytest.fixture
def alice(running: RunningServer) -> Peer:
    """She works on the only entry."""
    client = running.connect()
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    client.call("XADD", "s", "1-1", "f", "v")
    client.call(*READ, "alice", "STREAMS", "s", ">")
    return client


@contextmanager
def process_stall(running: RunningServer) -> Iterator[None]:
    """All claims are due when the server goes on, and its timer rings first."""
    server = running.server
    ns = server.clock.ns
    with running.stopped():
        yield
        server.clock.ns = lambda: ns() + LONG_MS * 10**6
        loop_, ring = running._loop, server.timers.timer.fire
        if server.listener._sockets is None:  # asyncio's timers ring after it has read.
            loop_.call_soon_threadsafe(loop_.call_later, 0, ring)
        else:
            loop_.call_soon_threadsafe(ring)


def test_an_ack_that_waited_in_its_socket_wins(
    running: RunningServer, alice: Peer
) -> None:
    bob, carol = running.connect(), running.connect()
    bob.send(*READ, "bob", "BLOCK", 0, "STREAMS", "s", ">")
    running.until_blocked(1)

    with process_stall(running):
        carol.send(*READ, "carol", "STREAMS", "s", ">")
        alice.send("XACK", "s", "g", "1-1")

    assert alice.read() == 1
    assert carol.read() is None
    alice.call("XADD", "s", "2-1", "f", "v")
    assert entry_ids(bob.read()) == [b"2-1"]


def test_without_an_ack_the_entry_goes_to_who_waits(
    running: RunningServer, alice: Peer
) -> None:
    bob = running.connect()
    bob.send(*READ, "bob", "BLOCK", 0, "STREAMS", "s", ">")
    running.until_blocked(1)

    with process_stall(running):
        alice.send("PING")

    assert entry_ids(bob.read()) == [b"1-1"]


def test_a_claim_stands_for_who_had_asked_for_more_time(
    running: RunningServer, alice: Peer
) -> None:
    with process_stall(running):
        alice.send("XEXTEND", "s", "g", 60_000, "IDS", 1, "1-1", "CONSUMER", "alice")

    assert alice.read()[0] > 0
    assert alice.call("XPENDING", "s", "g", "-", "+", 1)[0][1] == b"alice"


def test_a_wait_gets_what_was_added_before_its_end(running: RunningServer) -> None:
    waits, adds = running.connect(), running.connect()
    waits.send("XREAD", "BLOCK", LONG_MS // 2, "STREAMS", "s", "$")
    running.until_blocked(1)

    with process_stall(running):
        adds.send("XADD", "s", "1-1", "f", "v")

    assert entry_ids(waits.read()) == [b"1-1"]


def test_who_had_sent_something_is_not_idle(running: RunningServer) -> None:
    client = running.connect()
    client.call("CONFIG", "SET", "timeout", 60)

    with process_stall(running):
        client.send("PING")

    assert client.read() == b"PONG"
    assert client.call("PING") == b"PONG"


def test_an_ack_behind_many_requests_or_of_a_new_client_wins_too() -> None:
    with RunningServer(MemoryStore(Settings())) as running:
        client, bob = running.connect(), running.connect()
        client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
        client.call_many([("XADD", "s", f"{n}-1", "f", "v") for n in (1, 2)])
        client.call(*READ, "alice", "STREAMS", "s", ">")
        bob.send(*READ, "bob", "BLOCK", 0, "STREAMS", "s", ">")
        running.until_blocked(1)

        with process_stall(running):
            new = running.connect_raw()
            new.sendall(b"XACK s g 1-1\r\n")
            many = running.connect_raw()
            many.sendall(b"PING\r\n" * 9000 + b"XACK s g 2-1\r\n")

        assert new.recv(10) == b":1\r\n"
        client.call("XADD", "s", "3-1", "f", "v")
        assert entry_ids(bob.read()) == [b"3-1"]


@pytest.mark.slow
@pytest.mark.usefixtures("alice")
def test_who_sends_without_end_does_not_keep_claims_from_ending(
    running: RunningServer,
) -> None:
    sender, bob, over = running.connect_raw(), running.connect(), threading.Event()

    def send() -> None:
        sender.sendall(b"CLIENT REPLY OFF\r\n")
        while not over.is_set():
            sender.sendall(b"PING\r\n" * 10_000)

    thread = threading.Thread(target=send)
    thread.start()
    try:
        bob.send(*READ, "bob", "BLOCK", 0, "STREAMS", "s", ">")
        running.until_blocked(1)
        with process_stall(running):
            pass
        assert entry_ids(bob.read()) == [b"1-1"]
    finally:
        over.set()
        thread.join()


@pytest.mark.slow
def test_nobody_waits_while_much_is_served_that_came_before_a_deadline() -> None:
    with RunningServer(MemoryStore(Settings())) as running:
        waits, other = running.connect(), running.connect()
        many = [running.connect_raw() for _ in range(20)]
        other.call("SET", "n", 0)
        waits.send("XREAD", "BLOCK", LONG_MS // 2, "STREAMS", "s", "$")
        running.until_blocked(1)

        with process_stall(running):
            for client in many:
                client.sendall(b"INCR n\r\n" * 5000)
            other.send("GET", "n")

        other.read()
        assert int(other.call("GET", "n")) < 100_000  # Not all of them ran yet.
        assert waits.read() is None
