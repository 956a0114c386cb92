"""Clients that do not read: who is closed for it, and what the operator is told."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import suppress

import pytest

from felixresp.config import MiB, Settings
from tests.server.running import RunningServer, read_to_end
from tests.support.memory_store import MemoryStore
from tests.support.waiting import Deadline

LIMIT = "client-output-buffer-limit"


@pytest.fixture
def running() -> Iterator[RunningServer]:
    with RunningServer(MemoryStore(Settings())) as server:
        server.shrink_send_buffers()
        yield server


def stalled_client(running: RunningServer, line: bytes) -> socket.socket:
    """A client that sends this line and has no room for the answer."""
    client = running.connect_raw(received_bytes=4096)
    done = running.look(lambda server: server.statistics.total)
    client.sendall(line)
    running.until_processed(done + 1)
    return client


def closed(running: RunningServer, capfd: pytest.CaptureFixture[str]) -> str:
    """What is said once one was closed."""
    running.until(lambda server: server.output_limits.closed == 1)
    said = [line for line in capfd.readouterr().err.splitlines() if "closed" in line]
    assert len(said) == 1
    return said[0]


@pytest.mark.slow
def test_a_listener_gets_a_message_below_the_limit_of_redis(
    running: RunningServer,
) -> None:
    listener, writer = running.connect(), running.connect()
    listener.call("SUBSCRIBE", "c")
    message = b"m" * (20 * MiB)

    assert writer.call("PUBLISH", "c", message) == 1

    assert listener.read() == [b"message", b"c", message]


def test_the_limit_of_listeners_can_be_set_and_who_is_closed_is_told(
    running: RunningServer, capfd: pytest.CaptureFixture[str]
) -> None:
    listener, writer = running.connect(), running.connect()
    listener.call("SUBSCRIBE", "c")
    writer.call("CONFIG", "SET", LIMIT, "pubsub 1mb 0 0")

    writer.call("PUBLISH", "c", b"m" * MiB)

    said = closed(running, capfd)
    assert f"{LIMIT} pubsub" in said
    assert "client 1 at 127.0.0.1:" in said


@pytest.mark.slow
def test_replies_wait_unless_their_clients_have_a_limit(
    running: RunningServer, capfd: pytest.CaptureFixture[str]
) -> None:
    other = running.connect()
    other.call("SET", "k", b"v" * (24 * MiB))
    patient = stalled_client(running, b"GET k\r\n")
    assert other.call("CONFIG", "SET", LIMIT, "normal 20mb 0 0") == b"OK"

    cut = stalled_client(running, b"GET k\r\n")

    assert f"{LIMIT} normal" in closed(running, capfd)
    assert len(read_to_end(cut)) < 20 * MiB
    patient.shutdown(socket.SHUT_WR)
    assert len(read_to_end(patient)) > 24 * MiB


def test_small_replies_that_nobody_reads_add_up(running: RunningServer) -> None:
    client, other = running.connect_raw(received_bytes=4096), running.connect()
    other.call("CONFIG", "SET", LIMIT, "normal 1mb 0 0")
    other.call("SET", "k", b"v" * 10_000)

    with suppress(OSError):  # it is closed
        deadline = Deadline()
        while running.look(lambda server: server.output_limits.closed) == 0:
            deadline.check()
            client.sendall(b"GET k\r\n")

    running.until(lambda server: len(server.connections()) == 1)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["normal", "pubsub"])
def test_the_soft_limit_leaves_time_to_read(
    running: RunningServer, capfd: pytest.CaptureFixture[str], kind: str
) -> None:
    quick, other = running.connect(), running.connect()
    value = b"v" * (8 * MiB)
    other.call("SET", "k", value)
    other.call("CONFIG", "SET", LIMIT, f"{kind} 0 1mb 3600")
    if kind == "normal":
        assert quick.call("GET", "k") == value
    else:
        quick.call("SUBSCRIBE", "c")
        other.call("PUBLISH", "c", value)
        assert quick.read()[2] == value
        quick.close()

    other.call("CONFIG", "SET", LIMIT, f"{kind} 0 1mb 0")
    stalled_client(running, b"GET k\r\n" if kind == "normal" else b"SUBSCRIBE c\r\n")
    if kind == "pubsub":
        other.call("PUBLISH", "c", value)

    assert f"{LIMIT} {kind}" in closed(running, capfd)


def test_who_does_not_read_the_lines_of_monitor_is_named(
    running: RunningServer, capfd: pytest.CaptureFixture[str]
) -> None:
    other = running.connect()
    other.call("CONFIG", "SET", "client-output-buffer-bytes", "64kb")
    stalled_client(running, b"MONITOR\r\n")

    deadline = Deadline()
    while running.look(lambda server: server.output_limits.closed) == 0:
        deadline.check()
        other.call("ECHO", b"x" * 60_000)

    assert "client-output-buffer-bytes" in closed(running, capfd)
