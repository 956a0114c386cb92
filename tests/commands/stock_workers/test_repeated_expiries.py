"""Jobs that keep expiring together return after random delays."""

from __future__ import annotations

import pytest

from .jobs import TIMEOUT_MS, Jobs


def expire(jobs):
    """Let the jobs expire, and return for how long the first is then delayed."""
    assert jobs.read("a")
    jobs.advance(jobs.group().visibility_ms)
    return wait_for_the_first(jobs)


def wait_for_the_first(jobs):
    until_ms = jobs.group().delayed_until(1 << 64)
    delay_ms = 0 if until_ms is None else until_ms - jobs.driver.now_ms
    jobs.advance(delay_ms)
    return delay_ms


def batch(count=2, settings="max-attempts 9"):
    jobs = Jobs(count)
    jobs.send(f"XGROUP CONFIG SET s g {settings}")
    jobs.random_number = 4_800_000 - 1  # The longest delay that each span allows.
    return jobs


@pytest.mark.parametrize("timeout_ms", [TIMEOUT_MS, 600_000])
def test_the_delay_doubles_from_the_second_expiry_on(timeout_ms):
    jobs = batch(settings=f"max-attempts 9 visibility-timeout-ms {timeout_ms}")

    longest_ms = [expire(jobs) + 1 for _ in range(7)]

    assert longest_ms == [1, 20_000, 40_000, 80_000, 160_000, 300_000, 300_000]


def test_a_short_timeout_has_short_delays():
    jobs = batch(settings="visibility-timeout-ms 300")

    assert [expire(jobs) for _ in range(3)] == [0, 199, 399]


@pytest.mark.parametrize(
    ("count", "settings"),
    [(1, "max-attempts 5"), (2, "poison-isolation no"), (2, "max-attempts 0")],
)
def test_other_jobs_return_at_once(count, settings):
    jobs = batch(count, settings)

    assert [expire(jobs) for _ in range(4)] == [0] * 4


def test_a_chosen_backoff_replaces_the_delay():
    jobs = batch(settings="lapse-backoff 'fixed 7'")

    assert [expire(jobs) for _ in range(3)] == [7] * 3


@pytest.mark.parametrize(
    "lines",
    [
        "XNACK s g FAIL IDS 2 1 2 DELAY 0",
        "XNACK s g FATAL IDS 2 1 2\nXDLQ REDRIVE s g ALL",
    ],
)
def test_a_nack_or_a_redrive_ends_the_row(lines):
    jobs = batch()
    expire(jobs)
    jobs.read("a")
    jobs.send(lines)

    assert [expire(jobs), expire(jobs)] == [0, 19_999]


def test_a_redrive_forgets_the_expiries_that_buried_the_jobs():
    jobs = batch(settings="max-attempts 2")
    assert [expire(jobs), expire(jobs)] == [0, 0]
    assert jobs.show("XDLQ REDRIVE s g ALL") == 2

    assert expire(jobs) == 0


def test_a_late_ack_finishes_a_delayed_job():
    jobs = batch()
    expire(jobs)
    jobs.read("a")
    jobs.advance(TIMEOUT_MS)

    assert (jobs.read("b"), jobs.show("XACK s g 1 2")) == ([], 2)


@pytest.mark.parametrize(
    ("grace_ms", "command", "longest_ms"),
    [
        (10_000, "PING", [1, 20_000, 40_000, 1]),
        (100, "PING", [1, 200, 400, 1]),
        (10_000, "XEXTEND s g 30000 IDS 1 9 CONSUMER a HEARTBEAT", [1, 1, 1, 1]),
    ],
)
def test_a_set_grace_period_has_delays_in_proportion(grace_ms, command, longest_ms):
    jobs, seen_ms = batch(settings=f"max-attempts 4 disconnect-grace-ms {grace_ms}"), []

    for _ in range(4):
        jobs.send(command)
        assert jobs.read("a") + jobs.read("a") == [1, 2]
        jobs.disconnect()
        jobs.advance(grace_ms)
        seen_ms.append(wait_for_the_first(jobs) + 1)

    assert seen_ms == longest_ms
