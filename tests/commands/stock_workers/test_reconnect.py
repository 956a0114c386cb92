"""A worker's time to reconnect does not depend on when its claim was last renewed."""

from __future__ import annotations

import pytest

from tests.support.replies import as_dict

from .jobs import GRACE_MS, TIMEOUT_MS, Jobs

LEARNED_MS = 200_000
each_close = pytest.mark.parametrize("closed_ms", [20_000, 29_999, 31_000, 89_000])
each_grace = pytest.mark.parametrize(
    ("settings", "grace_ms"),
    [
        ("", GRACE_MS),
        ("visibility-timeout-ms 4000", GRACE_MS),
        ("disconnect-grace-ms 5000", 5000),
        ("disconnect-grace-ms 70000", 70_000),
        ("claims-follow connection", TIMEOUT_MS),
        ("claims-follow connection disconnect-grace-ms 5000", 5000),
    ],
)


def disconnected(settings, closed_ms):
    jobs = Jobs(1)
    if settings:
        jobs.send(f"XGROUP CONFIG SET s g {settings}")
    jobs.send(f"XAUTOCLAIM s g a {LEARNED_MS} 0")
    jobs.read("a")
    run_to(jobs, closed_ms)
    jobs.disconnect()
    return jobs


def run_to(jobs, end_ms):
    while jobs.now_ms < end_ms:
        jobs.at(min(jobs.now_ms + 1000, end_ms))


@each_grace
@each_close
def test_the_claim_ends_with_the_grace(settings, grace_ms, closed_ms):
    jobs = disconnected(settings, closed_ms)
    assert jobs.deadline(1) == closed_ms + grace_ms
    run_to(jobs, closed_ms + grace_ms - 1)

    assert jobs.expire_at(closed_ms + grace_ms) == [1]


@each_grace
@each_close
def test_a_worker_that_is_back_in_time_keeps_its_job(settings, grace_ms, closed_ms):
    jobs = disconnected(settings, closed_ms)
    run_to(jobs, closed_ms + grace_ms - 1)

    assert jobs.read("a") == []
    run_to(jobs, LEARNED_MS - 1)
    assert jobs.read("b") == []


@pytest.mark.parametrize("settings", ["", "disconnect-grace-ms 70000"])
def test_the_grace_ends_with_the_learned_timeout(settings):
    jobs = disconnected(f"visibility-timeout-ms 4000 {settings}", LEARNED_MS - 7000)
    run_to(jobs, LEARNED_MS - 1)

    assert jobs.expire_at(LEARNED_MS) == [1]


@pytest.mark.parametrize("is_restart", [False, True])
@pytest.mark.parametrize(
    "heartbeat", ["XCLAIM s g a 0 1 JUSTID", "XEXTEND s g 9000 IDS 1 1 CONSUMER a"]
)
def test_a_read_of_pending_entries_promises_no_renewal(is_restart, heartbeat):
    jobs = Jobs(2)
    jobs.read("a")
    jobs.at(2000)
    if is_restart:
        jobs.disconnect()

    def renewed():
        return [as_dict(jobs.show(f"XEXPLAIN s g {n}"))["renewed"] for n in (1, 2)]

    jobs.read("a", after=0)
    assert renewed() == [0, 0]
    jobs.send(heartbeat)
    assert renewed() == [1, 0]


@pytest.mark.parametrize("timeout_ms", [TIMEOUT_MS, 90_000])
@pytest.mark.parametrize(("grace_ms", "is_kept"), [(29_999, False), (30_000, True)])
def test_acks_outlast_a_long_grace_whatever_the_timeout(timeout_ms, grace_ms, is_kept):
    jobs = Jobs(2)
    jobs.send(f"XGROUP CONFIG SET s g visibility-timeout-ms {timeout_ms}")
    jobs.send(f"XGROUP CONFIG SET s g disconnect-grace-ms {grace_ms}")
    jobs.read("a")
    jobs.disconnect()
    jobs.at(20_000)

    jobs.send("XACK s g 1")

    assert jobs.expire_at(20_000 + timeout_ms if is_kept else grace_ms) == [2]
