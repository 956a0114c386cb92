"""The geometry of a task's charts."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from felixresp.engine.rates import MINUTE_MS
from felixresp.tools.queries.reports.task_stats import TaskRow, by_period
from felixresp.tools.web.widgets.charts import bars_shown, round_up

_BAR_MIN = 2  # Percent of the height, so that one job among millions can be seen.
# Limits how much taller one side of the axis is than the other, so that both have room
# for their labels.
_SIDES_RATIO_MAX = 3


@dataclass(frozen=True, slots=True)
class Bars:
    """Paths of ``count`` bars, each 1 wide, in a chart that is 100 high."""

    above: str
    caps: str  # The upper edges of ``above``.
    below: str  # Hangs below the axis, on the same scale.
    count: int
    axis: int  # The distance from the upper edge.
    top: int  # The value at the upper edge.
    bottom: int  # The value at the lower edge.
    totals: tuple[int, int]  # Above and below the axis.
    ticks: Sequence[int]  # The times at which the chart's equal parts begin.


def outcomes(row: TaskRow, now: int, minutes: int, count: int) -> Bars:
    """A task's succeeded jobs in each period, and below them its failed attempts."""
    done = by_period(row.done_by_minute, now, minutes, count)
    failed = by_period(row.failed_by_minute, now, minutes, count)
    return _bars(done, failed, now, minutes)


def run_times(row: TaskRow, now: int) -> Bars:
    """The mean of each hour. Runs of under a millisecond have a bar too."""
    means = {at: max(ms, 1) for at, ms in row.mean_run_by_hour.items()}
    return _bars(by_period(means, now, 60, 24), (), now, 60)


def _bars(above: Sequence[int], below: Sequence[int], now: int, minutes: int) -> Bars:
    count = bars_shown(above, below, minutes=minutes)
    above, below = above[-count:], below[-count:]

    top, bottom = round_up(max(above)), 0
    if any(below):
        least = max(top, *below) // _SIDES_RATIO_MAX
        top, bottom = round_up(max(top, least)), round_up(max(*below, least))

    scale = 100 / (top + bottom)
    axis = round(top * scale)
    ups, downs = _heights(above, scale), _heights(below, scale)

    step_ms = minutes * MINUTE_MS
    end_ms, span_ms = (now // step_ms + 1) * step_ms, count * step_ms
    return Bars(
        above="".join(f"M{at} {axis}v-{up}h.75V{axis}z" for at, up in ups),
        caps="".join(f"M{at} {axis - up}h.75" for at, up in ups),
        below="".join(f"M{at} {axis}v{down}h.75V{axis}z" for at, down in downs),
        count=count,
        axis=axis,
        top=top,
        bottom=bottom,
        totals=(sum(above), sum(below)),
        # A tick within the last bar could be in the future.
        ticks=range(end_ms - span_ms, end_ms, span_ms // min(count, 4)),
    )


def _heights(values: Sequence[int], scale: float) -> list[tuple[int, int]]:
    """Return the position and the height of each bar that is not empty."""
    return [
        (at, max(round(value * scale), _BAR_MIN))
        for at, value in enumerate(values)
        if value
    ]
