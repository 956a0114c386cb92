"""Idempotent IDs are given up by the server's timer."""

from __future__ import annotations

from felixresp.config import Settings
from felixresp.server.server import Server
from tests.server.running import RunningServer
from tests.support.memory_store import MemoryStore


def test_an_id_is_given_up_while_nobody_asks() -> None:
    def remembered(server: Server) -> tuple[int, int]:
        stream = server.dataset.keyspace.stream(0, b"s")
        assert stream is not None
        assert stream.producers is not None
        return stream.producers.added, stream.producers.iids

    with RunningServer(MemoryStore(Settings()), stream_idmp_duration=1) as running:
        client = running.connect()
        first = client.call("XADD", "s", "IDMP", "shop", "1", "*", "f", "v")

        running.until(lambda server: remembered(server) == (1, 0))

        assert client.call("XADD", "s", "IDMP", "shop", "1", "*", "f", "v") > first
