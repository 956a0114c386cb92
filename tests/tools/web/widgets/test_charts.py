"""The charts of the last hour show the counts that the server gave, and no others."""

import re

from felixresp.tools.web.widgets.charts import plot, round_up, spark

QUIET = [0] * 58


def bars(path):
    """The minute and the size of each bar."""
    return [
        (int(x) // 10, int(size)) for x, size in re.findall(r"M(\d+) \d+v(-?\d+)", path)
    ]


def test_a_scale_is_round():
    assert list(map(round_up, (0, 1, 7, 10, 60, 61, 950))) == [
        2,
        2,
        8,
        20,
        60,
        80,
        1000,
    ]


def test_bars_are_in_proportion_and_failures_hang_below():
    drawn = plot([*QUIET, 80, 20], [*QUIET, 40, 20], 3_600_000, [*QUIET, 0, 20])

    assert bars(drawn.finished) == [(58, -100), (59, -50)]
    assert bars(drawn.failed) == [(59, 50)]
    assert [label for _, label in drawn.scale] == ["80", "40", "0", "40"]
    assert drawn.summary == "100 enqueued, 60 finished, 20 failed attempts"


def test_many_failures_widen_the_scale():
    drawn = plot([*QUIET, 2, 2], [0] * 60, 3_600_000, [*QUIET, 1500, 3000])

    assert [label for _, label in drawn.scale] == ["6k", "3k", "0", "3k"]
    assert bars(drawn.failed) == [(58, 50), (59, 100)]


def test_one_job_among_millions_has_a_bar():
    assert bars(plot([], [*QUIET, 5_000_000, 1], 0).finished)[-1] == (59, -2)


def test_nothing_is_drawn_before_the_first_job():
    assert plot([*QUIET, 2, 0], [], 0).added == "M583 0 593 200"
    assert plot([0] * 60, [0] * 60, 0).added == ""
    assert spark([0] * 60, [0] * 60) is None
