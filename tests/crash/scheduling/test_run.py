"""A short sample of the load with entries for later, cron and a pipeline."""

from __future__ import annotations

import pytest

from tests.crash.scheduling import run
from tests.crash.scheduling.pipeline import Pipeline
from tests.support.postgresql import Pair


@pytest.mark.slow
def test_each_entry_comes_once_and_none_early_when_the_server_is_killed() -> None:
    outcome = run.on_one_server(kills=2)

    assert outcome.violations() == []
    assert outcome.cancelled
    assert outcome.runs()
    assert outcome.pipeline.pending


@pytest.mark.usefixtures("postgresql")
@pytest.mark.slow
def test_each_entry_comes_once_and_none_early_through_a_failover() -> None:
    with Pair() as pair:
        outcome = run.with_failover(pair.url, kills=1)

    assert outcome.violations() == []
    assert len(outcome.runs()) > 1


def test_the_check_finds_what_is_lost_repeated_or_early() -> None:
    outcome = run.Outcome(0, added={1, 2, 3}, cancelled={3}, seen={b"9-0": []})
    outcome.final = {
        b"10-0": [b"job", b"1", b"due", b"11"],
        b"11-0": [b"job", b"1", b"due", b"11"],
        b"12-0": [b"job", b"3", b"due", b"11"],
        b"1000-0": [b"cron", b"tick", b"at", b"1000"],
        b"3000-0": [b"cron", b"tick", b"at", b"3000"],
    }

    assert outcome.violations() == [
        "job 1 came 2 times",
        "job 2 came 0 times",
        "job 3 came 1 times",
        "b'10-0' came early",
        "b'9-0' was read, and is gone",
        "the run at 1000 was followed by that of 3000",
    ]


def test_the_check_finds_a_broken_pipeline() -> None:
    pipeline = Pipeline(
        jobs={b"a": 0, b"b": 12, b"c": 1},
        pending=[("wide", [b"a", b"b"]), ("strict", [b"a", b"b", b"c"])],
        passed={"strict": [12, 0, 1], "wide": [0, 0, 12]},
        asked={b"x": 5, b"y": 5},
        received={b"x": 4, b"y": 6},
        unread={7: {b"1-0", b"2-0"}},
    )

    assert list(pipeline.violations()) == [
        "wide passed job 0 on 2 times",
        "wide passed job 1 on 0 times",
        "job 0 came after job 12 of its key",
        "key 0 had 2 claims in strict",
        "b'x' absorbed a job, and did not run afterwards",
        "value 7 waits 2 times",
    ]
