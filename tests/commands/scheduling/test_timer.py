"""The server appends what is due by its timer, and only while it may write."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from felixresp.config import Settings
from felixresp.engine.scheduling.due_entries import SLICE
from felixresp.server.server import Server
from felixresp.storage.formats.records import node_key
from felixresp.storage.local.store import JournalStore
from tests.server.running import Peer, RunningServer
from tests.support.memory_store import Deferred, MemoryStore
from tests.support.waiting import until

HOUR_MS = 3_600_000


@pytest.fixture
def running(tmp_path: Path) -> Iterator[RunningServer]:
    settings = {"cache_max_bytes": 0, "stream_node_max_entries": 3}
    store = JournalStore(tmp_path, Settings(journal_segment_bytes=1 << 20, **settings))
    with RunningServer(store, stream_due_field="due", **settings) as server:
        yield server


def jump(running: RunningServer, hours: int) -> None:
    """Set the system's clock. Any request lets the server notice."""
    running.server.clock.wall_ns = lambda: time.time_ns() + hours * HOUR_MS * 10**6


def fire(running: RunningServer) -> None:
    running.look(lambda server: server.timers.timer.fire())


def add_for_next_hour(client: Peer, count: int) -> None:
    for n in range(count):
        client.send("XADD", "s", "*", "n", n, "due", f"+{HOUR_MS}")
    for _ in range(count):
        client.read()


def test_a_waiting_reader_gets_the_entry_and_not_early(running: RunningServer) -> None:
    client = running.connect()
    ticket = client.call("XADD", "s", "*", "due", "+30")

    ((_, ((id_, _),)),) = client.call("XREAD", "BLOCK", 0, "STREAMS", "s", 0)

    assert int(id_.split(b"-")[0]) >= int(ticket.split(b"-")[0]) + 30


def test_the_timer_sleeps_until_the_first_time(running: RunningServer) -> None:
    client = running.connect()
    add_for_next_hour(client, 1)
    client.call("XCRON", "SET", "s", "c", "0 0 29 2 *", "FIELDS", "f", "v")
    fire(running)

    wait_ms = running.look(lambda s: s.timers._scheduler.soonest_ms() - s.now_ms)

    assert HOUR_MS / 2 < wait_ms <= HOUR_MS
    info = client.call("INFO", "groups")
    assert b"scheduled_entries:1\r\ncron_schedules:1\r\n" in info


def test_entries_wait_while_writes_are_paused(running: RunningServer) -> None:
    client = running.connect()
    add_for_next_hour(client, 1)
    client.call("CLIENT", "PAUSE", 10 * HOUR_MS, "WRITE")
    jump(running, 1)
    fire(running)
    assert client.call("XLEN", "s") == 0
    assert running.look(lambda s: s.timers._scheduler.soonest_ms() > s.now_ms)

    client.call("CLIENT", "UNPAUSE")

    running.until(
        lambda server: not server.dataset.keyspace.ledger.due_queues.scheduled
    )


def test_entries_wait_while_writes_are_refused() -> None:
    class Filling(MemoryStore):
        full = False

        def writable(self) -> bool:
            return not self.full

    store = Filling(Settings())
    with RunningServer(store, stream_due_field="due") as running:
        client = running.connect()
        add_for_next_hour(client, 1)
        store.full = True
        until(lambda: client.call("PING") and running.server.space.full)
        jump(running, 1)
        fire(running)
        assert client.call("XLEN", "s") == 0

        store.full = False

        assert client.call("XREAD", "BLOCK", 20_000, "STREAMS", "s", 0)


def test_the_next_slice_waits_until_the_last_is_durable() -> None:
    store = MemoryStore(Settings(), deferred=Deferred(ticks=0))
    with RunningServer(store, stream_due_field="due") as running:

        def finish_and_count(server: Server) -> int:
            store.finish(1000)
            return server.dataset.keyspace.ledger.due_queues.scheduled

        client = running.connect()
        for n in range(2 * SLICE):
            client.send("XADD", "s", "*", "n", n, "due", f"+{HOUR_MS}")
        running.until(lambda server: finish_and_count(server) == 2 * SLICE)
        jump(running, 1)
        for _ in range(3):
            fire(running)

        assert running.look(finish_and_count) == SLICE
        running.until(lambda server: finish_and_count(server) == 0)


def test_cron_notices_a_clock_that_is_set_far_back(running: RunningServer) -> None:
    client = running.connect()
    jump(running, 10_000)
    client.call("XCRON", "SET", "s", "c", "* * * * * *", "FIELDS", "f", "v")

    jump(running, 0)
    fire(running)

    assert client.call("XREAD", "BLOCK", 20_000, "STREAMS", "s", "$")


def test_an_unreadable_node_is_skipped_and_the_rest_comes(
    running: RunningServer, capfd: pytest.CaptureFixture[str]
) -> None:
    def damage(server: Server) -> None:
        keyspace, store = server.dataset.keyspace, server.dataset.store
        stream = keyspace.stream(0, b"s")
        assert stream
        assert stream.schedule
        assert isinstance(store, JournalStore)
        key = node_key(stream.number, stream.schedule.pages[1].node.first)
        with store._database._env.begin(write=True) as txn:
            assert txn.delete(key, db=store._database._dbs["payloads"])
        keyspace.ledger.cache.shrink(0)

    client = running.connect()
    add_for_next_hour(client, 9)
    client.call("SAVE")
    running.look(damage)

    jump(running, 1)

    until(lambda: client.call("XSCHEDULE", "LEN", "s") == 0)
    came = [int(fields[1]) for _, fields in client.call("XRANGE", "s", "-", "+")]
    assert came == [0, 1, 2, 6, 7, 8]
    assert "3 entries of 's'" in "".join(capfd.readouterr())
