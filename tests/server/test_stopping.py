"""A clean stop: what was done is answered, and nothing more is done."""

from __future__ import annotations

import pytest

from felixresp.config import Settings
from tests.server.running import RunningServer, read_to_end
from tests.support.memory_store import Deferred, MemoryStore
from tests.support.wire import Lost

ALL = 1000  # batches: every one that waits


def test_no_request_is_taken_while_replies_wait_to_leave() -> None:
    store = MemoryStore(Settings(), deferred=Deferred())
    with RunningServer(store) as running:
        client = running.connect_raw()
        other, reader = running.connect(), running.connect()
        reader.send("XREAD", "BLOCK", 0, "STREAMS", "s", "$")
        running.until_blocked(1)
        done = running.look(lambda server: server.statistics.total)
        client.sendall(b"SET k v\r\n")
        running.until_processed(done + 1)

        running.look(lambda server: server.stopped.set())
        for peer in (reader, other):
            with pytest.raises(Lost):
                peer.read()

        def finish(_: object) -> None:
            client.sendall(b"SET late v\r\n")  # nobody reads it before the end
            store.finish(ALL)

        running.look(finish)
        assert read_to_end(client) == b"+OK\r\n"
    assert running.server.statistics.total == done + 1
