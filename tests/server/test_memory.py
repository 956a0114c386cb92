"""MEMORY STATS beside a real redis-server, and MEMORY PURGE, which frees memory."""

from __future__ import annotations

from pathlib import Path

import pytest

from conformance import servers, wire
from tests.server.running import Peer, RunningServer
from tests.support.needs import REFERENCE_REDIS, require
from tests.support.replies import as_dict
from tests.support.server_process import HOST, ServerProcess
from tests.support.wire import Wire


def names(reply: wire.Reply) -> list[bytes]:
    return [part.text for part in (reply.parts or ())[::2]]


@pytest.mark.parametrize("protocol", [2, 3])
def test_stats_have_the_shape_that_redis_gives_them(
    running: RunningServer, protocol: int
) -> None:
    require(REFERENCE_REDIS)
    path = servers.authority()
    told = []
    with servers.redis(path) as target:
        for port in (running.port, target.port):
            with wire.Connection(HOST, port, protocol) as connection:
                connection.call(b"FLUSHALL")
                connection.call(b"SET", b"a", b"1", b"EX", b"1000")
                told.append(connection.call(b"MEMORY", b"STATS"))

    ours, theirs = told
    shared = [name for name in names(theirs) if name in names(ours)]
    assert names(ours) == shared
    assert {b"keys.count", b"dataset.percentage", b"db.0"} <= set(shared)
    kinds = [
        {name: parts[2 * at + 1].kind for at, name in enumerate(names(reply))}
        for reply in told
        for parts in (reply.parts or (),)
    ]
    assert kinds[0] == {name: kinds[1][name] for name in shared}


def test_stats_are_the_numbers_of_info(running: RunningServer) -> None:
    client = running.connect()
    client.call("FLUSHALL")
    client.call("MSET", "a", 1, "b", 2)
    lines = client.call("INFO", "memory").decode().splitlines()
    fields = dict(line.split(":", 1) for line in lines if ":" in line)
    told = as_dict(client.call("MEMORY", "STATS"))

    assert told[b"keys.count"] == 2
    assert told[b"startup.allocated"] == int(fields["used_memory_startup"])
    parts = told[b"overhead.total"] + told[b"dataset.bytes"]
    assert parts >= told[b"total.allocated"]
    for name in ("startup", "clients.normal"):
        assert told[b"overhead.total"] > told.get(name.encode(), 0)


def used(client: Wire) -> int:
    return int(client.call("INFO", "memory").split(b"used_memory:")[1].split()[0])


@pytest.mark.slow
def test_purge_gives_back_what_lies_between_things_that_stay(tmp_path: Path) -> None:
    with ServerProcess.start(tmp_path, "--durability", "none") as server:
        client = Peer(server.port)
        count, size_bytes = 20_000, 2000
        for start in range(0, count, 1000):
            numbers = range(start, start + 1000)
            client.call_many([["SET", n, b"x" * size_bytes] for n in numbers])
        client.call_many([["DEL", n] for n in range(count) if n % 50])
        client.call("SAVE")
        before = used(client)

        client.call("MEMORY", "PURGE")

        assert used(client) < before - count * size_bytes // 2
        assert client.call("GET", 50) == b"x" * size_bytes
