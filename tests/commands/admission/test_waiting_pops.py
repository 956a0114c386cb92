"""Blocking pops that wait for room are served when there is some."""

from __future__ import annotations

import pytest

from felixresp.config import Settings
from tests.router.running import Cluster, Plain
from tests.server.running import RunningServer
from tests.support.memory_store import MemoryStore


@pytest.mark.parametrize(
    "line", ["DEL {q}other", "PEXPIRE {q}other 20", "CONFIG SET maxmemory 0"]
)
def test_workers_wait_through_a_router_until_memory_is_free(line):
    with Cluster(maxmemory=1_000_000) as cluster:
        operator, early, late = (cluster.connect() for _ in range(3))
        owner = cluster.shards[1]  # The shard of q.
        early.post("BLPOP q 0")
        owner.until_blocked(1)
        operator.ask("SETRANGE {q}other 2000000 x", "RPUSH q a b c")
        late.post("BLMOVE q {q}taken LEFT LEFT 0")
        owner.until_blocked(2)
        assert operator.ask("BLPOP q 0.15", "LLEN q") == [b"*-1\r\n", b":3\r\n"]

        operator.one(line)

        assert early.read().raw.endswith(b"a\r\n")
        assert late.read().raw.endswith(b"b\r\n")


def test_a_worker_waits_until_the_disk_has_room():
    store = MemoryStore(Settings())
    with RunningServer(store) as running, Plain(running.port) as worker:
        operator = running.connect()
        worker.post("BLPOP q 0")
        running.until_blocked(1)
        store.writable, store.trouble = lambda: False, lambda: "full"
        running.until(lambda server: server.check_disk_space() or server.space.full)
        operator.call("RPUSH", "q", "a")
        assert operator.call("LLEN", "q") == 1

        store.writable = lambda: True
        operator.call("PING")  # This store has no tick that would show it.

        assert worker.read().raw.endswith(b"a\r\n")
