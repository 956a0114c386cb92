"""A job that its worker keeps fetching again loses an attempt in each timeout."""

from __future__ import annotations

import pytest

from .jobs import TIMEOUT_MS, Jobs
from .test_last_attempts import attempts

READ, CLAIM = "XREADGROUP GROUP g a STREAMS s 0", "XCLAIM s g a 1000 1 2 3"
each_fetch = pytest.mark.parametrize("fetch", [READ, CLAIM])


def held(settings="max-attempts 5"):
    jobs = Jobs(3)
    jobs.send(f"XGROUP CONFIG SET s g {settings}")
    jobs.read("a")
    return jobs


def repeat(jobs, fetch, timeouts):
    for _ in range(10 * timeouts):
        jobs.advance(TIMEOUT_MS // 10)
        jobs.send(fetch)


@each_fetch
def test_only_the_first_job_pays_once_in_each_timeout(fetch):
    jobs = held()

    for timeouts in range(1, 5):
        repeat(jobs, fetch, 1)
        assert attempts(jobs, 1, 2, 3) == [1 + timeouts, 1, 1]

    repeat(jobs, fetch, 1)
    assert (jobs.show("XDLQ LEN s g"), attempts(jobs, 2, 3)) == (1, [1, 1])
    assert "'reclaim'" in str(jobs.show("XEXPLAIN s g 1"))


@each_fetch
def test_a_late_ack_finishes_the_long_job(fetch):
    jobs = held()
    repeat(jobs, fetch, 5)

    assert [jobs.show(line) for line in ("XDLQ LEN s g", "XACK s g 1")] == [1, 1]
    assert jobs.show("XDLQ LEN s g") == 0


@each_fetch
@pytest.mark.parametrize(
    "settings",
    ["mode redis", "claims-follow connection", "max-attempts 0", "poison-isolation no"],
)
def test_settings_make_the_fetches_free(fetch, settings):
    jobs = held(settings)

    repeat(jobs, fetch, 8)

    assert attempts(jobs, 1, 2, 3) == [1, 1, 1]


@each_fetch
def test_so_does_a_pause(fetch):
    jobs = held()
    jobs.send("XGROUP PAUSE s g")

    repeat(jobs, fetch, 8)

    assert attempts(jobs, 1, 2, 3) == [1, 1, 1]


@pytest.mark.parametrize("heartbeat", [f"{CLAIM} JUSTID", "XCLAIM s g a 0 1 2 3"])
def test_heartbeats_cost_nothing_then_or_later(heartbeat):
    jobs = held()
    repeat(jobs, heartbeat, 8)
    assert attempts(jobs, 1, 2, 3) == [1, 1, 1]

    jobs.send("\n".join([READ] * 8))

    assert attempts(jobs, 1, 2, 3) == [2, 1, 1]


def test_the_last_attempt_is_alone_so_that_a_healthy_job_can_finish():
    jobs = held()
    repeat(jobs, READ, 3)
    jobs.advance(TIMEOUT_MS - 1)
    assert jobs.read("a", after=0) == [1, 2, 3]
    jobs.advance(1)

    assert [jobs.read("a", after=0), jobs.read("a", after=0)] == [[1], [1, 2, 3]]
