"""The charts of the last hour show the counts that the server gave, and no others."""

import re
from types import SimpleNamespace

import pytest

from felixresp.tools.web.widgets.charts import plot, round_up, spark
from felixresp.tools.web.widgets.task_charts import outcomes, run_times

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

    assert bars(drawn.finished) == [(8, -100), (9, -50)]
    assert bars(drawn.failed) == [(9, 50)]
    assert [label for _, label in drawn.scale] == ["80", "40", "0", "40"]
    assert drawn.summary == "100 enqueued, 60 finished, 20 failed attempts"


def test_many_failures_widen_the_scale():
    drawn = plot([*QUIET, 2, 2], [0] * 60, 3_600_000, [*QUIET, 1500, 3000])

    assert [label for _, label in drawn.scale] == ["6k", "3k", "0", "3k"]
    assert bars(drawn.failed) == [(8, 50), (9, 100)]


def test_one_job_among_millions_has_a_bar():
    assert bars(plot([], [*QUIET, 5_000_000, 1], 0).finished)[-1] == (9, -2)


def test_nothing_is_drawn_before_the_first_job():
    assert plot([*QUIET, 2, 0], [], 0).added == "M83 0 93 200"
    assert plot([0] * 60, [0] * 60, 0).added == ""
    assert spark([0] * 60, [0] * 60) is None


@pytest.mark.parametrize(("age", "minutes"), [(1, 10), (10, 10), (23, 23), (60, 60)])
@pytest.mark.parametrize("first", range(3))
def test_a_chart_begins_at_its_first_figure_of_any_kind(age, minutes, first):
    series = [[0] * 59 + [1] for _ in range(3)]
    series[first][-age] = 1
    added, finished, failed = series

    drawn = plot(added, finished, 3_600_000, failed)

    assert drawn.width == minutes * 10
    assert (drawn.ticks[0], len(drawn.ticks)) == ((60 - minutes) * 60_000, 4)
    assert spark(added, finished).width == (100 if first == 2 else minutes * 10)


def test_a_chart_without_figures_spans_the_hour():
    assert plot([0] * 60, [0] * 60, 0).width == plot([], [], 0).width == 600


@pytest.mark.parametrize(
    ("age", "counts"), [(0, [10, 1, 1]), (40, [41, 4, 2]), (600, [10, 41, 11])]
)
def test_a_task_s_charts_begin_at_their_first_figures(age, counts):
    minute = 500_000 * 60 + 5
    now, figures = minute * 60_000, {minute - age: 1, minute: 1}
    row = SimpleNamespace(
        done_by_minute={minute: 1}, failed_by_minute=figures, mean_run_by_hour=figures
    )

    charts = outcomes(row, now, 1, 60), outcomes(row, now, 15, 96), run_times(row, now)

    assert [one.count for one in charts] == counts
    assert all(max(one.ticks) <= now for one in charts)
