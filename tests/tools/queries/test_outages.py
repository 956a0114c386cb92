"""When did a task begin to fail?"""

import random
import re

import pytest

from felixresp.engine.rates import MINUTE_MS
from felixresp.tools.queries.reports.outages import find_outage
from felixresp.tools.queries.reports.task_stats import TaskRow, read_tasks
from felixresp.tools.web.widgets.task_charts import outcomes, run_times

DAY = 1440


def day(jobs, usual, *outages, seed=0):
    """Failed and done by minute. An outage is its start, its end and its share."""
    dice, failed, done = random.Random(seed), {}, {}
    for minute in range(DAY):
        share = next((s for a, b, s in outages if a <= minute < b), usual)
        for _ in range(int(jobs + dice.random())):
            counts = failed if dice.random() < share else done
            counts[minute] = counts.get(minute, 0) + 1
    return failed, done


def found(failed, done):
    one = find_outage(failed, done, has_recovered=False)
    return one and (one.since // MINUTE_MS, one.until // MINUTE_MS, one.is_over)


@pytest.mark.parametrize(
    ("jobs", "usual", "share", "error"),
    [
        (20, 0, 1, 0),
        (20, 0.1, 1, 0),
        (20, 0.3, 1, 1),
        (50, 0.02, 0.3, 1),
        (2, 0.05, 1, 2),
    ],
)
@pytest.mark.parametrize("start", [200, 1003, 1425])
def test_usual_failures_do_not_hide_the_beginning(jobs, usual, share, error, start):
    since, _, is_over = found(*day(jobs, usual, (start, DAY, share)))

    assert abs(since - start) <= error
    assert not is_over


@pytest.mark.parametrize("jobs", [0.05, 1, 20])
@pytest.mark.parametrize("usual", [0, 0.01, 0.06, 0.25])
def test_a_steady_rate_is_no_outage(jobs, usual):
    assert [found(*day(jobs, usual, seed=seed)) for seed in range(5)] == [None] * 5


def test_an_outage_that_is_over_keeps_its_times():
    assert found(*day(20, 0.02, (300, 420, 1))) == (300, 420, True)


def test_one_that_goes_on_comes_before_a_larger_one():
    assert found(*day(20, 0.02, (300, 420, 1), (1430, DAY, 1))) == (1430, DAY, False)


def test_a_task_that_has_only_failed_is_failing_until_it_works():
    assert found({7: 1}, {}) == (7, 8, False)
    assert found({7: 3}, {9: 1}) == (7, 8, True)
    assert found({7: 1}, {7: 1}) is None


def shard(done, failed, reasons, run=b""):
    row = {"queue": b"q", "group": b"g", "task": b"t", "done": done, "failed": failed}
    row |= {"run": run, "wait": b"", "runs": b"", "run-ms": b"", "dead": 1}
    row |= {"last-done": 0, "last-failed": 1, "last-reason": b"", "reasons": reasons}
    row |= {"failing-ms": 1, "suspects-in": None, "key-paused": 0}
    return row


def test_shards_are_added_and_the_reason_is_that_of_the_outage():
    usual = [[hour, b"Timeout", 60] for hour in (0, 60, 120)]
    done = b" ".join(b"%d:50" % minute for minute in range(179))
    failed = b" ".join(b"%d:1" % minute for minute in range(180))
    rows = [
        shard(done, failed, usual, b"8:98"),
        shard(b"", b"179:50", [[120, b"Refused", 50]], b"8:1 1024:1 2048:1"),
    ]

    (row,) = read_tasks({"now": 0, "since": 0, "shards-down": 0, "rows": rows}).rows

    assert (row.done, row.failed, row.dead) == (8950, 230, 2)
    assert (row.run.p50, row.run.p99) == (9, 1152)
    assert (row.outage.since, row.reason) == (179 * MINUTE_MS, b"Refused")


def test_an_hour_of_runs_under_a_millisecond_has_a_bar():
    row = TaskRow([shard(b"0:5", b"", []) | {"runs": b"0:5"}], 0)

    assert run_times(row, 0).above.count("M") == 1


def test_failures_hang_below_the_axis_on_the_scale_of_successes():
    row = TaskRow([shard(b"58:60,30", b"59:40", [])], 0)

    bars = outcomes(row, 59 * MINUTE_MS, 1, 60)

    assert (bars.top, bars.bottom, bars.axis, bars.totals) == (60, 40, 60, (90, 40))
    assert re.findall(r"M(\d+) 60v-(\d+)", bars.above) == [("8", "60"), ("9", "30")]
    assert bars.below.startswith("M9 60v40")


def test_one_failure_among_millions_can_be_seen():
    row = TaskRow([shard(b"59:5000000", b"59:1", [])], 0)

    bars = outcomes(row, 59 * MINUTE_MS, 1, 60)

    assert bars.below.startswith("M9 75v2h")
