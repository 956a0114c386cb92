"""XPENDING, XINFO and a read with the ID 0 agree on whose a pending entry is."""

from __future__ import annotations

import pytest

from tests.support.replies import as_dict

from .jobs import TIMEOUT_MS, Jobs, numbers

REDRIVE = "XNACK s g FATAL IDS 1 1\n XDLQ REDRIVE s g ALL"


@pytest.mark.parametrize(
    ("lines", "name"),
    [
        (REDRIVE, "unclaimed"),
        (f"{REDRIVE}\n XGROUP CONFIG SET s g mode redis", "unclaimed"),
        ("XGROUP DELCONSUMER s g a", "unclaimed"),
        ("XGROUP CONFIG SET s g lapse-backoff 'fixed 9000'", "unclaimed"),
        # As in Redis.
        ("PING", "a"),
        ("XNACK s g FAIL IDS 1 1", ""),
        ("XACK s g 1\n XNACK s g SILENT IDS 1 1 FORCE", ""),
    ],
)
def test_only_xnack_leaves_a_row_without_a_name(lines, name):
    jobs = Jobs(1)
    jobs.read("a")

    jobs.send(lines)
    jobs.at(TIMEOUT_MS)

    assert jobs.show("XPENDING s g - + 9")[0][1] == name
    group = as_dict(as_dict(jobs.show("XINFO STREAM s FULL"))["groups"][0])
    assert group["pending"][0][1] == name


def test_a_redriven_row_has_no_name_only_beside_one_that_was_nacked():
    jobs = Jobs(2)
    jobs.read("a")

    jobs.send(f"XNACK s g FAIL IDS 1 2 DELAY 9000\n {REDRIVE}")
    assert [row[1] for row in jobs.show("XPENDING s g - + 9")] == ["", ""]
    jobs.send("XACK s g 2")
    assert [row[1] for row in jobs.show("XPENDING s g - + 9")] == ["unclaimed"]


@pytest.mark.parametrize(
    ("line", "own"),
    [
        ("PING", [1, 2]),
        ("XREADGROUP GROUP g b COUNT 1 STREAMS s >", [2]),
        ("XGROUP CONFIG SET s g max-in-flight 1", [1]),
        ("XGROUP CONFIG SET s g key-field n", []),
        ("XGROUP PAUSE s g", []),
    ],
)
def test_a_restarted_worker_reads_what_is_listed_as_its_own(line, own):
    jobs = Jobs(2)
    jobs.read("a")
    jobs.disconnect()
    jobs.at(TIMEOUT_MS)
    jobs.send(line)

    assert jobs.read("a", after="0") == own

    assert numbers(jobs.show("XPENDING s g - + 9 a")) == own
    assert numbers(r for r in jobs.show("XPENDING s g - + 9") if r[1] == "a") == own
    assert int(dict(jobs.show("XPENDING s g")[3]).get("a", 0)) == len(own)
    assert as_dict(jobs.show("XINFO CONSUMERS s g")[0])["pending"] == len(own)
    assert not set(jobs.read("c")) & set(own)


def test_a_job_that_kills_its_worker_at_each_start_runs_out_of_attempts():
    jobs = Jobs(1)
    runs = jobs.read("a")

    for _ in range(9):
        jobs.disconnect()
        jobs.advance(TIMEOUT_MS)
        runs += jobs.read("a", after="0")

    assert (len(runs), jobs.show("XDLQ LEN s g")) == (5, 1)
