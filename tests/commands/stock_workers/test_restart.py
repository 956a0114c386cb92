"""A worker keeps its prefetched jobs through a graceful restart of the server."""

from __future__ import annotations

import pytest

from felixresp.clock import SystemClock
from tests.commands.driver import WALL_MS
from tests.server.running import RunningServer, journal_store


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ("s", {"s 2": 50_000, "s 4": 62_000}),
        ("ts", {"t 4": 62_000, "s 1": 62_000}),
    ],
)
def test_timeouts_restart_before_and_after_it(tmp_path, keys, expected):
    def ns():
        return (WALL_MS + now_ms) * 10**6

    now_ms = 0
    clock = SystemClock(ns, ns)
    with RunningServer(journal_store(tmp_path), clock) as running:
        call = running.connect().call
        for key in sorted(keys):
            call("XGROUP", "CREATE", key, "g", 0, "MKSTREAM")
            for number in range(1, 5):
                call("XADD", key, number, "f", "v")
        call("XREADGROUP", "GROUP", "g", "a", "STREAMS", *keys, *">" * len(keys))
        now_ms = 20_000
        call("XACK", keys[0], "g", 1)

    now_ms = 32_000
    with RunningServer(journal_store(tmp_path), clock) as running:
        call = running.connect().call
        call("XACK", keys[0], "g", 3)

        for job, deadline_ms in expected.items():
            key, number = job.split()
            reply = call("XEXPLAIN", key, "g", number)
            assert reply[reply.index(b"until") + 1] == WALL_MS + deadline_ms


@pytest.mark.parametrize(("idle_ms", "deadline_ms"), [(1, 130_000), (600_000, 600_000)])
def test_a_claim_outlasts_the_downtime(tmp_path, idle_ms, deadline_ms):
    def server_at(ms):
        clock = SystemClock(*[lambda: (WALL_MS + ms) * 10**6] * 2)
        return RunningServer(journal_store(tmp_path), clock)

    with server_at(0) as running:
        call = running.connect().call
        call("XADD", "s", 1, "f", "v")
        call("XGROUP", "CREATE", "s", "g", 0)
        call("XREADGROUP", "GROUP", "g", "a", "STREAMS", "s", ">")
        call("XPENDING", "s", "g", "IDLE", idle_ms, "-", "+", 9)

    with server_at(100_000) as running:
        reply = running.connect().call("XEXPLAIN", "s", "g", 1)

    assert reply[reply.index(b"until") + 1] == WALL_MS + deadline_ms
