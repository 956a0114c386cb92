"""Each worker gets what the Streams guide's table of poison jobs says."""

from __future__ import annotations

import random
from collections import Counter
from functools import cache

import pytest

from tests.support.seeds import SEED, rounds

from .failing_fleet import ACCIDENTS, POISONS, Case, FailingFleet, cases

CASES = list(cases())
OFF = "poison-isolation no"


@cache
def play(case, settings=""):
    return FailingFleet(case, settings).play()


def fetches_by_heartbeat(case):
    return case.has("justid", "xclaim=0")


def poison_must_die(case):
    return not (case.fault == "hang" or fetches_by_heartbeat(case))


def others_must_finish(case):
    if case.batch == 1 or case.fault == "skip":
        return True
    if case.has("autoclaim", "xclaim"):
        return False
    # Only claims that expire get random delays, and chance can put two jobs together.
    return case.style != "slots" or case.habits in ("new", "new,random", "new,shared")


def check(case):
    outcome = play(case)
    if case.fault in ACCIDENTS:
        assert not outcome.stuck, case
        assert not (case.fault == "dies" and outcome.buried), case
    elif poison_must_die(case):
        assert not outcome.poison_lives, case
        assert not outcome.stuck, case
        assert not (others_must_finish(case) and outcome.buried), case
    if not outcome.is_right:
        assert fetches_by_heartbeat(case) or not outcome.is_called_healthy, case
        # Repeated reads through an outage use up the attempts of one job.
        if not (case.fault == "outage" and case.has("zero-always")):
            assert not play(case, OFF).is_right, f"isolation harms {case}"


@pytest.mark.parametrize("case", random.Random(SEED).sample(CASES, rounds(40)), ids=str)
def test_a_sample_of_workers_and_faults(case):
    check(case)


@pytest.mark.long
def test_all_workers_and_faults():
    for case in CASES:
        check(case)

    right = Counter(case.fault for case in CASES if play(case).is_right)
    assert sum(right[fault] for fault in POISONS) >= 575
    assert sum(right[fault] for fault in ACCIDENTS) >= 335


@pytest.mark.slow(everywhere=True)
def test_without_isolation_a_batch_dies_and_a_crash_loop_never_ends():
    batch, loop = (Case(how, "kill", 10, "each", 1) for how in ("new", "zero-paged"))

    assert play(batch).is_right
    assert play(loop).is_right
    assert play(batch, OFF).buried == 7
    assert play(loop, OFF).poison_lives


def test_a_worker_that_reads_on_loses_only_the_poison_job():
    case = Case("new,random", "kill", 10, "slots", 1)

    assert play(case).is_right
    assert play(case, OFF).buried == 9


def test_the_advised_backoff_saves_jobs_that_a_fixed_one_keeps_together():
    case = Case("new,random", "kill", 10, "slots", 1)
    fleet = FailingFleet(case, "lapse-backoff 'fixed 1000'")
    assert fleet.play().buried == 9

    advised = fleet.row().advised_backoff

    assert play(case, f"lapse-backoff '{advised}'").is_right
