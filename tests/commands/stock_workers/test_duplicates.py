"""A group needs attention when jobs run twice because they outlast the timeout."""

from __future__ import annotations

import pytest

from tests.support.replies import as_dict

from .jobs import TIMEOUT_MS, Jobs

TWICE = "failing", 1


def overview(jobs):
    return as_dict(as_dict(as_dict(jobs.show("XOVERVIEW"))["rows"][0])["groups"][0])


def verdict(jobs):
    return overview(jobs)["state"], overview(jobs)["ran-twice"]


def redelivered(count=1, meanwhile=lambda _: None):
    jobs = Jobs(count)
    jobs.read("a")
    jobs.at(10)
    meanwhile(jobs)
    jobs.at(TIMEOUT_MS)
    assert jobs.read("b")
    return jobs


def test_the_advised_timeout_covers_the_job_and_ends_the_finding():
    jobs = redelivered(100)
    assert verdict(jobs) == TWICE
    advised_ms = overview(jobs)["advised-timeout"]

    jobs.send(f"XGROUP CONFIG SET s g visibility-timeout-ms {advised_ms}")

    assert advised_ms == 600_000  # Acks restart it, so the batch does not count.
    assert verdict(jobs) == ("runs", 0)


def test_the_finding_lasts_for_an_hour():
    jobs = redelivered()
    jobs.send("XACK s g 1\n XACK s g 1")

    jobs.advance(3_599_999)
    assert verdict(jobs) == TWICE
    jobs.advance(1)
    assert verdict(jobs) == ("idle", 0)


@pytest.mark.parametrize("meanwhile", [Jobs.disconnect, lambda jobs: jobs.read("a")])
def test_a_worker_that_left_or_went_on_counts_only_by_a_second_ack(meanwhile):
    jobs = redelivered(meanwhile=meanwhile)

    jobs.send("XACK s g 1")
    assert verdict(jobs) == ("runs", 0)
    jobs.send("XACK s g 1")
    assert verdict(jobs) == TWICE


def test_a_late_job_that_nobody_else_got_ran_once():
    jobs = Jobs(1)
    jobs.read("a")
    jobs.at(TIMEOUT_MS)

    jobs.send("XACK s g 1\n XACK s g 1")

    assert verdict(jobs) == ("runs", 0)
