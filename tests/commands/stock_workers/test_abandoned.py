"""In mode redis, a dead worker's jobs need attention if nothing will recover them."""

from __future__ import annotations

import pytest

from felixresp.diagnosis.findings import finding, needs_attention
from felixresp.diagnosis.overview import DAY_MS, Stream
from tests.support.replies import as_dict

from .jobs import Jobs

HOUR_MS = 3_600_000


def held_by_a(count=3):
    jobs = Jobs(count)
    jobs.send("XGROUP CONFIG SET s g mode redis")
    jobs.read("a")
    return jobs


def test_the_hour_counts_from_the_disconnect():
    jobs = held_by_a()
    jobs.advance(DAY_MS)
    assert jobs.row().state == "runs"
    jobs.disconnect()

    jobs.advance(HOUR_MS - 1)
    assert jobs.row().state == "runs"
    jobs.advance(1)

    row = jobs.row()
    assert (row.state, row.abandoned) == ("abandoned", 3)
    assert needs_attention(row)


def test_live_workers_neither_hide_nor_add_to_them():
    jobs = held_by_a()
    jobs.disconnect()
    jobs.advance(HOUR_MS)

    jobs.send("XADD s 4 n 4")
    jobs.read("b")

    assert (jobs.row().state, jobs.row().abandoned) == ("abandoned", 3)


def test_a_consumer_without_jobs_abandons_none():
    jobs = held_by_a()
    jobs.send("XACK s g 1 2 3\n XADD s 4 n 4")
    jobs.disconnect()
    jobs.read("b")

    jobs.advance(DAY_MS)

    assert jobs.row().state == "runs"


@pytest.mark.parametrize(
    "sign_of_life",
    ["XREADGROUP GROUP g a STREAMS s >", "XACK s g 1", "XCLAIM s g a 0 1 FORCE JUSTID"],
    ids=["a read", "an ack on another connection", "felixresp copy"],
)
def test_a_sign_of_life_starts_the_hour_again(sign_of_life):
    jobs = held_by_a()
    jobs.disconnect()
    jobs.advance(HOUR_MS - 1)

    jobs.send(sign_of_life)
    jobs.disconnect()

    jobs.advance(HOUR_MS - 1)
    assert jobs.row().state == "runs"
    jobs.advance(1)
    assert jobs.row().state == "abandoned"


@pytest.mark.parametrize(
    ("command", "state"),
    [
        (f"XAUTOCLAIM s g b {2 * DAY_MS} 0", "runs"),
        ("XPENDING s g IDLE 5 - + 9", "abandoned"),  # A monitor's, as it never polls.
    ],
)
def test_a_recovery_loop_is_trusted(command, state):
    jobs = held_by_a()
    jobs.disconnect()

    jobs.send(command)
    jobs.advance(DAY_MS)

    assert jobs.row().state == state


def test_a_worse_state_still_names_them():
    jobs = held_by_a()
    jobs.disconnect()
    jobs.send("XADD s 4 n 4")
    jobs.advance(HOUR_MS)

    found = finding(Stream(), jobs.row(), jobs.driver.wall_ms)

    assert found.badge.label == "No workers"
    assert "3 jobs are held by workers that have been disconnected" in found.sentence


def test_mode_lease_redelivers_them():
    jobs = held_by_a()
    jobs.disconnect()
    jobs.advance(HOUR_MS)

    jobs.send("XGROUP CONFIG SET s g mode lease")

    assert jobs.row().abandoned == 0
    jobs.advance(60_000)
    assert jobs.read("b") == [1, 2, 3]


def test_xexplain_says_at_once_that_the_worker_is_disconnected():
    jobs = held_by_a()
    assert as_dict(jobs.show("XEXPLAIN s g 1"))["disconnected"] == 0

    jobs.disconnect()

    assert as_dict(jobs.show("XEXPLAIN s g 1"))["disconnected"] == 1


def test_a_restart_gives_the_workers_another_hour():
    jobs = held_by_a()
    jobs.disconnect()
    jobs.advance(DAY_MS)

    jobs.driver.keyspace.resume(jobs.driver.now_ms, crashed=False)

    jobs.advance(HOUR_MS - 1)
    assert jobs.row().state == "runs"
    jobs.advance(1)
    assert jobs.row().state == "abandoned"
