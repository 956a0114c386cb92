"""XGROUP SEEK does not go back while older jobs are unfinished."""

from __future__ import annotations

import pytest

from tests.commands.stock_workers.jobs import Jobs

REFUSAL = (
    "ERR This replay would drop older jobs that are unfinished. Seek further back, to"
    " before 2-0"
)
OR_SETID = ", or use XGROUP SETID, which keeps pending jobs"
RETRYING = "XNACK s g FAIL IDS 1 2 DELAY 1000"


def with_second_job(lines):
    """Five of six jobs were delivered, and all but the second acknowledged."""
    jobs = Jobs(6)
    jobs.read("a", "COUNT 5")
    jobs.send(f"XACK s g 1 3 4 5\n{lines}")
    return jobs


@pytest.mark.parametrize("position", ["2", "4", "TIME 4"])
@pytest.mark.parametrize(
    "state",
    [
        "PING",
        RETRYING,
        "XNACK s g SILENT IDS 1 2",
        "XNACK s g SILENT IDS 1 2 DELAY 1000 SUSPEND",
        "XDEL s 3 4 5",
    ],
)
def test_a_replay_that_would_drop_a_job_is_refused(state, position):
    jobs = with_second_job(state)

    assert jobs.driver.error(f"XGROUP SEEK s g {position}") == REFUSAL + OR_SETID
    assert jobs.show("XPENDING s g")[:2] == [1, "2-0"]


@pytest.mark.parametrize(
    ("lines", "delivered"),
    [
        ("XGROUP SEEK s g TIME 2", [2, 3, 4, 5, 6]),
        ("XGROUP SETID s g 3", [2, 4, 5, 6]),
        ("XGROUP SEEK s g 5", [6]),
        ("XGROUP SEEK s g LATEST\nXGROUP SEEK s g 3", [4, 5, 6]),
        ("XDEL s 2\nXGROUP SEEK s g 3", [4, 5, 6]),
        ("XTRIM s MINID 4\nXGROUP SEEK s g EARLIEST", [4, 5, 6]),
        ("XNACK s g FATAL IDS 1 2\nXGROUP SEEK s g 3", [4, 5, 6]),
        ("XNACK s g FATAL IDS 1 2\nXDLQ REDRIVE s g ALL\nXGROUP SEEK s g 4", [2, 5, 6]),
    ],
)
def test_what_is_allowed(lines, delivered):
    jobs = with_second_job(f"{RETRYING}\n{lines}")
    jobs.advance(1000)

    assert jobs.read("a") == delivered


def test_a_replay_of_a_time_without_jobs_is_refused_too():
    jobs = with_second_job(RETRYING)
    jobs.read("a")
    now_ms = jobs.driver.wall_ms

    assert jobs.driver.error(f"XGROUP SEEK s g TIME {now_ms - 1}") == REFUSAL + OR_SETID
    assert jobs.show(f"XGROUP SEEK s g TIME {now_ms}") == "OK"


def test_a_dead_letter_ahead_does_not_make_a_skip_a_replay():
    jobs = with_second_job("XNACK s g FATAL IDS 1 2\nXGROUP SEEK s g EARLIEST")

    jobs.send("XGROUP SEEK s g 1")

    assert jobs.read("a") == [3, 4, 5, 6]


def keyed(*paused):
    jobs = Jobs(6)
    jobs.send("XGROUP CONFIG SET s g key-field n")
    for key in paused:
        jobs.send(f"XGROUP PAUSEKEY s g {key}")
    jobs.send(f"XACK s g {' '.join(map(str, jobs.read('a')))}")
    return jobs


def test_a_job_that_waits_for_its_key_counts_and_setid_is_no_way_out():
    assert keyed(2).driver.error("XGROUP SEEK s g 4") == REFUSAL


def test_a_backlog_that_was_only_read_ahead_can_be_skipped():
    jobs = keyed(2, 3, 4, 5, 6)

    jobs.send("XGROUP SEEK s g 4\nXGROUP RESUMEKEY s g 4\nXGROUP RESUMEKEY s g 5")

    assert jobs.read("a") == [5]
