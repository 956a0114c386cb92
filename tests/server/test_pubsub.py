"""Messages over sockets: when they leave, and what a slow listener costs."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from felixresp.commands.channels import Message
from felixresp.config import MiB, Settings
from felixresp.protocol.reply import Push
from felixresp.server.server import Server
from tests.server.running import Peer, RunningServer, read_to_end
from tests.support.memory_store import Deferred, MemoryStore
from tests.support.wire import Lost

ALL = 1000  # batches
LISTENERS = 20
MESSAGE = b"m" * 10_000


@pytest.fixture
def store() -> MemoryStore:
    return MemoryStore(Settings(), deferred=Deferred())


@pytest.fixture
def slow_disk(store: MemoryStore) -> Iterator[RunningServer]:
    with RunningServer(store, notify_keyspace_events="EA") as server:
        yield server
        server.look(lambda _: store.finish(ALL))


@pytest.fixture
def running() -> Iterator[RunningServer]:
    settings = Settings()
    with RunningServer(
        MemoryStore(settings), client_output_buffer_bytes=MiB // 4
    ) as server:
        yield server


def listener(running: RunningServer, *channels: str) -> Peer:
    peer = running.connect()
    peer.call("SUBSCRIBE", *channels)
    for _ in channels[1:]:
        peer.read()
    return peer


def test_an_event_waits_until_its_change_is_durable(
    slow_disk: RunningServer, store: MemoryStore
) -> None:
    client, writer = listener(slow_disk, "__keyevent@0__:set"), slow_disk.connect()
    done = slow_disk.look(lambda server: server.statistics.total)

    writer.send("SET", "k", "v")
    slow_disk.until_processed(done + 1)
    assert slow_disk.look(lambda server: server.dataset.committer.watermark)
    assert not client.has_reply()
    slow_disk.look(lambda _: store.finish(ALL))

    assert client.read() == [b"message", b"__keyevent@0__:set", b"k"]


def test_a_message_of_a_transaction_waits_for_what_it_changed(
    slow_disk: RunningServer, store: MemoryStore
) -> None:
    client, writer = listener(slow_disk, "done"), slow_disk.connect()
    for words in (["MULTI"], ["PUBLISH", "done", "k"], ["SET", "k", "v"]):
        writer.call(*words)
    done = slow_disk.look(lambda server: server.statistics.total)

    writer.send("EXEC")
    slow_disk.until_processed(done + 1)
    assert not client.has_reply()
    slow_disk.look(lambda _: store.finish(ALL))

    assert client.read() == [b"message", b"done", b"k"]


def test_a_message_alone_waits_for_no_disk(slow_disk: RunningServer) -> None:
    client, writer = listener(slow_disk, "c"), slow_disk.connect()

    assert writer.call("PUBLISH", "c", "m") == 1

    assert client.read() == [b"message", b"c", b"m"]


@pytest.mark.slow
def test_a_listener_that_does_not_read_is_closed_and_the_others_go_on(
    running: RunningServer,
) -> None:
    slow = running.connect_raw(received_bytes=4096)
    slow.sendall(b"SUBSCRIBE c\r\n")
    slow.recv(1)
    quick, writer = listener(running, "c"), running.connect()

    sent = 0
    while running.look(lambda server: server.output_limits.closed) == 0:
        writer.call("PUBLISH", "c", MESSAGE)
        assert quick.read() == [b"message", b"c", MESSAGE]
        sent += 1
        assert sent < 10_000

    running.until(lambda server: len(server.clients()) == 2)
    assert writer.call("PUBLISH", "c", "m") == 1
    assert quick.read() == [b"message", b"c", b"m"]
    assert read_to_end(slow).count(MESSAGE) < sent


def test_a_message_too_large_for_any_buffer_is_not_copied_for_anyone(
    running: RunningServer,
) -> None:
    client, writer = listener(running, "c"), running.connect()

    assert writer.call("PUBLISH", "c", b"m" * MiB) == 1

    running.until(lambda server: len(server.clients()) == 1)
    with pytest.raises(Lost):
        client.read()


class Payload(list[bytes]):
    """Counts how often it is copied."""

    copies = 0

    def __iter__(self) -> Iterator[bytes]:
        self.copies += 1
        return super().__iter__()


def test_nothing_is_copied_for_who_is_being_closed(running: RunningServer) -> None:
    listener(running, "c")
    payload = Payload([b"m" * MiB])

    def publish(server: Server) -> None:
        (client,) = server.connections()
        message = Message(0, Push((b"message", payload)), (client.id,))
        server.channels.outbox += [message] * 1000
        server.pushes.deliver()

    running.look(publish)

    assert payload.copies == 1


def test_a_waiting_message_is_one_copy_for_all(slow_disk: RunningServer) -> None:
    listeners = [listener(slow_disk, "c") for _ in range(LISTENERS)]
    writer = slow_disk.connect()
    done = slow_disk.look(lambda server: server.statistics.total)

    writer.send("SET", "k", "v")
    writer.send("PUBLISH", "c", MESSAGE)
    slow_disk.until_processed(done + 2)

    waiting = slow_disk.look(
        lambda server: [
            connection.output._last
            for connection in server.connections()
            if MESSAGE in connection.output._last
        ]
    )
    assert len(waiting) == len(listeners)
    assert len(set(map(id, waiting))) == 1


def test_a_clients_own_messages_come_behind_its_reply(running: RunningServer) -> None:
    client = running.connect_raw()

    client.sendall(b"HELLO 3\r\nSUBSCRIBE c\r\nPUBLISH c m\r\nPING\r\nQUIT\r\n")

    message = b">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nm\r\n"
    assert read_to_end(client).endswith(b":1\r\n%b+PONG\r\n+OK\r\n" % message)


def test_who_quits_hears_no_more_while_the_rest_leaves(running: RunningServer) -> None:
    client = running.connect_raw()
    writer = running.connect()

    client.sendall(b"SUBSCRIBE c\r\nQUIT\r\n")
    replies = read_to_end(client)
    running.until(lambda server: len(server.clients()) == 1)

    assert replies.endswith(b":1\r\n+OK\r\n")
    assert writer.call("PUBLISH", "c", "m") == 0


def test_many_messages_of_one_turn_come_in_order(running: RunningServer) -> None:
    client, writer = listener(running, "c", "d"), running.connect()

    counts = writer.call_many([("PUBLISH", "cd"[n % 2], n) for n in range(1000)])

    assert counts == [1] * 1000
    assert [int(client.read()[2]) for _ in range(1000)] == list(range(1000))
