"""What a connection remembers, and the connection itself, end when they should."""

from __future__ import annotations

import gc
from collections.abc import Iterator

import pytest

from felixresp.config import Settings
from felixresp.engine.groups.group import Group
from felixresp.server.net import event_loop
from felixresp.server.net.connection import Connection
from felixresp.server.server import Server
from tests.server.running import Peer, RunningServer
from tests.support.cycles import no_cycles
from tests.support.memory_store import MemoryStore

CREATE = "XGROUP CREATE s g 0 MKSTREAM"
POLL = "XREADGROUP GROUP g c BLOCK 0 STREAMS s >"
ADD = "XADD s * f v"


@pytest.fixture
def running(request, monkeypatch) -> Iterator[RunningServer]:
    if getattr(request, "param", "") == "asyncio":
        monkeypatch.setattr(event_loop, "AVAILABLE", False)
    with RunningServer(MemoryStore(Settings())) as server:
        yield server


def call(client: Peer, *lines: str) -> None:
    for line in lines:
        client.call(*line.split())


@pytest.mark.parametrize(
    "sent",
    [
        "PING",
        "QUIT",
        POLL,
        "XREAD BLOCK 0 STREAMS s t $ $",
        "SUBSCRIBE c",
        "MONITOR",
        "CLIENT TRACKING ON BCAST",
        "WATCH k\r\nMULTI\r\nGET k",
        "*1\r\n$nonsense",
    ],
)
@pytest.mark.parametrize("running", ["epoll", "asyncio"], indirect=True)
def test_a_closed_connection_is_freed_without_a_search(
    running: RunningServer, sent: str
) -> None:
    def count(server: Server) -> int:
        things = gc.get_objects()
        return sum(type(c) is Connection and c.context.server is server for c in things)

    call(running.connect(), CREATE)
    with no_cycles():
        with running.connect_raw() as client:
            client.sendall(f"{sent}\r\n".encode())
        running.until(lambda server: server.connections_received == 2)

        running.until(lambda server: count(server) == 0)  # Of the new ones.


@pytest.mark.parametrize(
    "between",
    [
        ["XGROUP DELCONSUMER s g c"],
        ["XGROUP DESTROY s g", CREATE],
        ["DEL s", CREATE],
        ["RENAME s t", CREATE],
        ["SELECT 1", CREATE],
        ["XREADGROUP GROUP g other STREAMS s >"],
        ["RESET"],
        ["ACL SETUSER ann on nopass ~* +@all", "AUTH ann x"],
    ],
    ids=lambda lines: lines[0],
)
def test_a_poll_is_of_the_member_that_it_names_now(
    running: RunningServer, between: list[str]
) -> None:
    def owns_the_newest(server: Server) -> bool:
        (client,) = server.connections()
        stream = server.dataset.keyspace.stream(client.db, b"s")
        group = stream.groups[b"g"]
        member = group.consumers[b"c"].members[client.user.name]
        owner = group.pending[stream.last_id].member
        return owner is member and client.id in member.connections

    call(running.connect(), CREATE, ADD, POLL, *between, ADD, POLL)

    assert running.look(owns_the_newest)


def test_a_connection_keeps_no_group_that_is_gone(running: RunningServer) -> None:
    def is_there(_: Server) -> bool:
        gc.collect()
        return any(type(g) is Group and g.name == b"gone" for g in gc.get_objects())

    client, worker = running.connect(), running.connect()
    call(client, "XGROUP CREATE s gone 0 MKSTREAM")
    worker.send("XREADGROUP", "GROUP", "gone", "c", "BLOCK", 0, "STREAMS", "s", ">")
    running.until_blocked(1)
    call(client, ADD)
    worker.read()
    assert running.look(is_there)

    call(client, "XGROUP DESTROY s gone", "SAVE")
    # What was due for the group goes when it is looked at.
    running.look(lambda server: server.dataset.keyspace.ledger.next_deadline())

    assert not running.look(is_there)
