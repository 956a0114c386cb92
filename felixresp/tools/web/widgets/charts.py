"""The geometry of the throughput charts, the tasks' charts and the progress bar."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from operator import add

from felixresp.engine.rates import MINUTE_MS
from felixresp.tools.queries.reports.task_stats import TaskRow, by_period

_STEPS = 2, 4, 6, 8, 10  # A scale ends at one of these times a power of ten.
_SHARE_MIN = 0.5  # Percent, so that one job among millions can be seen.
_BAR_MIN = 5  # Percent, likewise.


@dataclass(frozen=True, slots=True)
class Chart:
    """The paths of enqueued and acknowledged jobs, on one scale."""

    added: str
    finished: str
    area: str  # The area under ``finished``.
    top: int  # The value at the upper edge.


def chart(
    added: Sequence[int], finished: Sequence[int], width: int, height: int
) -> Chart | None:
    """Return the paths, or None if all values are 0."""
    highest = max((*added, *finished), default=0)
    if not highest:
        return None
    power = 10 ** (len(str(highest)) - 1)
    top = next(step * power for step in _STEPS if step * power >= highest)
    scale = (height - 2) / top
    enqueued, done = (_line(each, width, height, scale) for each in (added, finished))
    return Chart(enqueued, done, f"{done}V{height}H0z" if done else "", top)


def _line(values: Sequence[int], width: int, height: int, scale: float) -> str:
    step = width / max(len(values) - 1, 1)
    # The one-pixel offset keeps a line at zero visible.
    points = (
        f"{i * step:.0f} {height - 1 - value * scale:.1f}"
        for i, value in enumerate(values)
    )
    return f"M{' '.join(points)}" if values else ""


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


def shares(counts: Mapping[str, int]) -> Iterator[tuple[str, float, float]]:
    """Yield the name, position and width in percent of each part that is not empty."""
    parts = {name: count for name, count in counts.items() if count}
    spare, total, left = 100 - _SHARE_MIN * len(parts), sum(parts.values()), 0.0
    for name, count in parts.items():
        width = _SHARE_MIN + spare * count / total
        yield name, left, width
        left += width
