"""Bars and ticks lie on a timeline's axis, whatever the times."""

import pytest

from felixresp.tools.web.widgets.time_axis import TimeAxis

MINUTE, DAY = 60_000, 86_400_000
MIDNIGHT = 20_000 * DAY  # 2024-10-04


@pytest.mark.parametrize(
    ("began", "ended", "place"),
    [
        (1250, 1750, (25, 50)),
        (1500, 1500, (50, 0.5)),
        (2000, 2000, (99.5, 0.5)),
        (1500, 1200, (50, 0.5)),
        (-(10**400), 10**400, (0, 100)),
    ],
)
def test_a_bar_is_visible_and_stays_on_the_axis(began, ended, place):
    assert TimeAxis(1000, 2000).place(began, ended) == place


def test_an_axis_may_have_no_length():
    axis = TimeAxis(MIDNIGHT, MIDNIGHT)

    assert (axis.place(MIDNIGHT, MIDNIGHT), axis.ticks()) == ((0, 0.5), [])


@pytest.mark.parametrize(
    ("span", "labels"),
    [
        (20_000, ["00:00:05", "00:00:10", "00:00:15"]),
        (4 * MINUTE, ["00:01", "00:02", "00:03"]),
        (2 * DAY, ["12:00", "2024-10-05", "12:00"]),
        (4 * DAY, ["2024-10-05", "2024-10-06", "2024-10-07"]),
    ],
)
def test_ticks_are_at_round_times(span, labels):
    ticks = TimeAxis(MIDNIGHT, MIDNIGHT + span).ticks()

    assert ticks == list(zip((25, 50, 75), labels, strict=True))


def test_any_span_has_a_few_ticks():
    for power in range(20, 68):
        span = int(1.5**power)
        ticks = TimeAxis(MIDNIGHT + 777, MIDNIGHT + 777 + span).ticks()
        assert 1 <= len(ticks) <= 5, span
