"""A redriven job waits as a new one does, and holds up no other job meanwhile."""

from __future__ import annotations

import pytest

from tests.support.replies import as_dict

from .jobs import TIMEOUT_MS, Jobs


def redrive(jobs, count):
    for number in jobs.read("a", f"COUNT {count}"):
        jobs.send(f"XNACK s g FATAL IDS 1 {number}")
    jobs.send("XDLQ REDRIVE s g ALL")


@pytest.mark.parametrize("attempts", [0, 9])
@pytest.mark.parametrize(
    ("nack", "waits"),
    [
        ("FAIL IDS 2 1 2", [0, 1000, 2000]),
        ("FAIL IDS 2 1 2 DELAY 700", [700] * 3),
        ("SILENT IDS 2 1 2 DELAY 700", [700] * 3),
        ("", [0, 1000, 2000]),
    ],
)
def test_a_redriven_job_waits_as_long_as_a_new_one(attempts, nack, waits):
    jobs = Jobs(2)
    jobs.send(f"XGROUP CONFIG SET s g max-attempts {attempts} lapse-backoff auto")
    redrive(jobs, 1)

    for wait_ms in waits:
        assert jobs.read("a") == [1, 2]
        if nack:
            jobs.send(f"XNACK s g {nack}")
        else:
            jobs.advance(TIMEOUT_MS)
        if wait_ms:
            assert jobs.expire_at(jobs.now_ms + wait_ms) == [1, 2]


def test_it_counts_for_max_in_flight_only_while_it_runs():
    jobs = Jobs(15)
    redrive(jobs, 11)
    jobs.send("XGROUP CONFIG SET s g max-in-flight 3")
    for number in range(1, 12):
        assert jobs.read("a", "COUNT 1") == [number]
        jobs.send(f"XNACK s g FAIL IDS 1 {number} DELAY 5000")

    described = as_dict(jobs.show("XGROUP DESCRIBE s g"))
    assert (described["delayed"], described["blocked-by"]) == (11, [])
    assert jobs.read("a") == [12, 13, 14]
    jobs.send("XACK s g 1 12 13")
    jobs.at(5000)
    assert (jobs.read("a"), jobs.read("a")) == ([2, 3], [])
