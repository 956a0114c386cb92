"""The geometry of the charts of up to an hour, one bar for each minute."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import dropwhile
from math import ceil
from typing import NamedTuple

from felixresp.engine.rates import MINUTE_MS, MINUTES
from felixresp.text.formatting import number

_STEPS = 2, 4, 6, 8, 10  # A scale ends at one of these times a power of ten.
_STEP, _BAR = 10, 7  # The width of a minute, and of its bar.
# The height above the axis, and the gap between the axis and the failures' bars.
_HEIGHT, _GAP = 200, 4
_SPARK_HEIGHT = 40
_BAR_MIN = 2  # So that one job among millions can be seen.
_MINUTES_MIN = 10  # The shortest time that a chart spans.


class Plot(NamedTuple):
    """SVG paths: bars for the finished jobs, a line for the enqueued ones, and bars
    below the axis for the failed attempts."""

    width: int
    height: int
    grid: str
    finished: str
    caps: str  # The upper edges of ``finished``.
    added: str
    failed: str
    scale: Sequence[tuple[str, str]]  # Each label, after its position from the top.
    ticks: Sequence[int]  # The times at the quarters of the chart, without its end.
    summary: str


class Spark(NamedTuple):
    width: int
    finished: str  # The SVG path of a filled area.
    added: str
    summary: str


def plot(
    added: Sequence[int],
    finished: Sequence[int],
    until_ms: int,
    failed: Sequence[int] = (),
) -> Plot:
    count = bars_shown(added, finished, failed)
    added, finished, failed = added[-count:], finished[-count:], failed[-count:]

    # All are on one scale, and the failures have half the height.
    top = round_up(max((*added, *finished, *(2 * one for one in failed)), default=0))
    heights, depths = (_scaled(each, top, _HEIGHT) for each in (finished, failed))

    lines = {0: top, _HEIGHT // 2: top // 2, _HEIGHT: 0}
    if depths:
        lines[_HEIGHT + _GAP + _HEIGHT // 2] = top // 2
    height, quarter_ms = max(lines), count * MINUTE_MS // 4

    return Plot(
        width=count * _STEP,
        height=height,
        grid="".join(f"M0 {y}H{count * _STEP}" for y in lines),
        finished="".join(_bar(x, _HEIGHT, -size) for x, size in heights),
        caps="".join(f"M{x} {_HEIGHT - size}h{_BAR}" for x, size in heights),
        added=_line(added, top, _HEIGHT),
        failed="".join(_bar(x, _HEIGHT + _GAP, size) for x, size in depths),
        scale=[(f"{100 * y // height}%", _short(value)) for y, value in lines.items()],
        ticks=range(until_ms - 4 * quarter_ms, until_ms, quarter_ms),
        summary=_summary(added, finished, failed),
    )


def spark(added: Sequence[int], finished: Sequence[int]) -> Spark | None:
    """Return a small chart without a scale, or None if nothing has happened."""
    top = max((*added, *finished), default=0)
    if not top:
        return None
    count = bars_shown(added, finished)
    added, finished = added[-count:], finished[-count:]
    heights = _scaled(finished, top, _SPARK_HEIGHT)
    area = "".join(_bar(x, _SPARK_HEIGHT, -size, _STEP) for x, size in heights)
    line = _line(added, top, _SPARK_HEIGHT)
    return Spark(count * _STEP, area, line, _summary(added, finished))


def bars_shown(*series: Sequence[int], minutes: int = 1) -> int:
    """Return how many of the last periods a chart shows: those from its first figure
    on, and at least ten minutes. Without any figure it shows all."""
    spans = [len(one) - at for one in series for at, value in enumerate(one) if value]
    whole = max(map(len, series)) or MINUTES
    return max(*spans, ceil(_MINUTES_MIN / minutes)) if spans else whole


def round_up(highest: int) -> int:
    """Return the end of a scale, whose half is a round number too."""
    power: int = 10 ** (len(str(highest)) - 1)
    return next(step * power for step in _STEPS if step * power >= highest)


def _scaled(values: Sequence[int], top: int, height: int) -> list[tuple[int, int]]:
    """Return the position and size of each bar."""
    return [
        (at * _STEP, max(height * value // top, _BAR_MIN))
        for at, value in enumerate(values)
        if value
    ]


def _bar(x: int, base: int, size: int, width: int = _BAR) -> str:
    return f"M{x} {base}v{size}h{width}V{base}z"


def _line(values: Sequence[int], top: int, height: int) -> str:
    """Return the SVG path of a line. It begins with the first job: before that, the
    server may not have counted at all."""
    points = [
        f"{at * _STEP + _BAR // 2} {height - height * value // top}"
        for at, value in dropwhile(lambda pair: not pair[1], enumerate(values))
    ]
    if len(points) == 1:
        return f"M{points[0]}m-{_BAR // 2} 0h{_BAR}"
    return f"M{' '.join(points)}" if points else ""


def _short(value: int) -> str:
    for unit, suffix in ((1_000_000, "M"), (1000, "k")):
        if value >= unit:
            return f"{value / unit:g}{suffix}"
    return str(value)


def _summary(
    added: Sequence[int], finished: Sequence[int], failed: Sequence[int] = ()
) -> str:
    text = f"{number(sum(added))} enqueued, {number(sum(finished))} finished"
    return f"{text}, {number(sum(failed))} failed attempts" if any(failed) else text
