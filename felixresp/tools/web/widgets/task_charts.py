"""The geometry of a task's charts."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from operator import add

from felixresp.engine.rates import MINUTE_MS
from felixresp.tools.queries.reports.task_stats import TaskRow, by_period

_BAR_MIN = 5  # Percent, so that one job among millions can be seen.


@dataclass(frozen=True, slots=True)
class Bars:
    """Paths of ``count`` bars, each 1 wide and up to 100 high."""

    whole: str
    part: str  # The lower part of each bar.
    count: int
    top: int  # The value at the upper edge.
    ticks: Sequence[int]  # Five times at equal distances, from edge to edge.


def outcomes(row: TaskRow, now: int, minutes: int, count: int) -> Bars:
    """A task's attempts in each period, and the part that failed."""
    done = by_period(row.done_by_minute, now, minutes, count)
    failed = by_period(row.failed_by_minute, now, minutes, count)
    return _bars(list(map(add, done, failed)), failed, now, minutes)


def run_times(row: TaskRow, now: int) -> Bars:
    """Runs of under a millisecond have a bar too."""
    means = {at: max(ms, 1) for at, ms in row.mean_run_by_hour.items()}
    return _bars(by_period(means, now, 60, 24), (), now, 60)


def _bars(whole: Sequence[int], part: Sequence[int], now: int, minutes: int) -> Bars:
    top, step_ms = max(*whole, 1), minutes * MINUTE_MS
    end_ms, span_ms = (now // step_ms + 1) * step_ms, len(whole) * step_ms
    ticks = range(end_ms - span_ms, end_ms + 1, span_ms // 4)
    return Bars(_columns(whole, top), _columns(part, top), len(whole), top, ticks)


def _columns(values: Sequence[int], top: int) -> str:
    return "".join(
        f"M{at} 100v-{max(100 * value // top, _BAR_MIN)}h.85V100z"
        for at, value in enumerate(values)
        if value
    )
