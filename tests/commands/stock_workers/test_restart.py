"""A worker keeps its prefetched jobs through a graceful restart of the server."""

from __future__ import annotations

import pytest

from felixresp.clock import SystemClock
from felixresp.engine.groups.stored import recovery
from felixresp.engine.outages import Outages
from tests.commands.driver import WALL_MS
from tests.server.running import RunningServer, journal_store

from .jobs import TIMEOUT_MS, Jobs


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


@pytest.mark.parametrize(
    ("timeout_ms", "idle_ms", "deadline_ms"),
    [(30_000, 1, 130_000), (30_000, 600_000, 600_000), (40_000, 1, 130_000)],
)
def test_a_claim_outlasts_the_downtime(tmp_path, timeout_ms, idle_ms, deadline_ms):
    def server_at(ms):
        clock = SystemClock(*[lambda: (WALL_MS + ms) * 10**6] * 2)
        return RunningServer(journal_store(tmp_path), clock)

    with server_at(0) as running:
        call = running.connect().call
        call("XADD", "s", 1, "f", "v")
        call("XGROUP", "CREATE", "s", "g", 0)
        if timeout_ms != 30_000:
            call(
                "XGROUP", "CONFIG", "SET", "s", "g", "visibility-timeout-ms", timeout_ms
            )
        call("XREADGROUP", "GROUP", "g", "a", "STREAMS", "s", ">")
        call("XPENDING", "s", "g", "IDLE", idle_ms, "-", "+", 9)

    with server_at(100_000) as running:
        reply = running.connect().call("XEXPLAIN", "s", "g", 1)

    assert reply[reply.index(b"until") + 1] == WALL_MS + deadline_ms


@pytest.mark.parametrize("ack_ms", [500, 1000, 5500])
def test_an_ack_in_the_grace_period_restarts_the_durable_claims_behind_it(ack_ms):
    jobs = Jobs(2)
    jobs.send("XGROUP CONFIG SET s g durable-claims yes")
    jobs.read("a")
    jobs.at(25_000)
    jobs.driver.keyspace.resume(jobs.driver.now_ms, crashed=True)

    for ms in range(500, 20_000, 500):
        jobs.at(25_000 + ms)
        if ms == ack_ms:
            jobs.send("XACK s g 1")

    assert jobs.expire_at(25_000 + ack_ms + TIMEOUT_MS) == [2]


@pytest.mark.parametrize("restarts", [False, True])
def test_each_long_script_since_the_delivery_counts_once(restarts):
    jobs = Jobs(1)
    keyspace, began_ms = jobs.driver.keyspace, jobs.began_ms
    jobs.read("a")
    jobs.at(10_000)
    for first, last in (-900, -800), (-500, 300), (1000, 3000), (1000, 5000):
        keyspace.ledger.outages.scripts.note(began_ms + first, began_ms + last)

    if restarts:
        recovery.store_deadlines(keyspace.streams())
        keyspace.ledger.outages = Outages()
        keyspace.resume(jobs.driver.now_ms, crashed=False)

    assert jobs.deadline(1) == TIMEOUT_MS + 4300
    assert jobs.expire_at(TIMEOUT_MS + 4300) == [1]


def test_in_a_loop_of_crashes_claims_end_a_few_at_a_time(monkeypatch):
    monkeypatch.setattr(recovery, "_COUNT_DOWN_MAX", 2)
    jobs, ended = Jobs(3), []
    jobs.send("XGROUP CONFIG SET s g durable-claims yes visibility-timeout-ms 10000")
    for name in "abc":
        jobs.read(name, "COUNT 1")

    for _ in range(4):
        jobs.advance(1)
        jobs.driver.keyspace.resume(jobs.driver.now_ms, crashed=True)
        jobs.advance(6000)
        ended.append(len(jobs.owed()))

    assert ended == [0, 2, 2, 3]
