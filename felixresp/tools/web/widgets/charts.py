"""The geometry of the throughput charts and the progress bar."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

_STEPS = 2, 4, 6, 8, 10  # A scale ends at one of these times a power of ten.
_SHARE_MIN = 0.5  # Percent, so that one job among millions can be seen.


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


def shares(counts: Mapping[str, int]) -> Iterator[tuple[str, float, float]]:
    """Yield the name, position and width in percent of each part that is not empty."""
    parts = {name: count for name, count in counts.items() if count}
    spare, total, left = 100 - _SHARE_MIN * len(parts), sum(parts.values()), 0.0
    for name, count in parts.items():
        width = _SHARE_MIN + spare * count / total
        yield name, left, width
        left += width
