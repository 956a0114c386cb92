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


def fetches_own_jobs(case):
    if case.has("xclaim=10", "zero-paged,shared", "reconnects"):
        return True
    return case.has("zero-always") and case.fault in ("skip", "abort")


def poison_must_die(case):
    return not (
        case.fault == "hang" or fetches_by_heartbeat(case) or fetches_own_jobs(case)
    )


def others_must_finish(case):
    if case.batch == 1 or case.fault == "skip":
        return True
    # The single replies end before the restart, and the rest outlast XPOLL's deadline.
    if case == Case("xpoll", "backoff", 100, "each", 1):
        return False
    return case.style != "slots" and not case.has("autoclaim", "xclaim")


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
        assert not play(case, OFF).is_right, f"isolation harms {case}"


@pytest.mark.parametrize("case", random.Random(SEED).sample(CASES, rounds(40)), ids=str)
def test_a_sample_of_workers_and_faults(case):
    check(case)


@pytest.mark.long
def test_all_workers_and_faults():
    for case in CASES:
        check(case)

    right = Counter(case.fault for case in CASES if play(case).is_right)
    assert sum(right[fault] for fault in POISONS) >= 441
    assert sum(right[fault] for fault in ACCIDENTS) >= 318


@pytest.mark.slow(everywhere=True)
def test_without_isolation_a_batch_dies_and_a_crash_loop_never_ends():
    batch, loop = (Case(how, "kill", 10, "each", 1) for how in ("new", "zero-paged"))

    assert play(batch).is_right
    assert play(loop).is_right
    assert play(batch, OFF).buried == 7
    assert play(loop, OFF).poison_lives


def test_the_advised_backoff_saves_jobs_of_a_worker_that_reads_on():
    case = Case("new,random", "kill", 10, "slots", 1)
    fleet = FailingFleet(case)
    assert fleet.play().buried == 9

    advised = fleet.row().advised_backoff

    assert play(case, f"lapse-backoff '{advised}'").is_right
