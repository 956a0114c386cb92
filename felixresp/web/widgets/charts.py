"""SVG paths for the throughput charts."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

_MARGIN = 0.15  # Fraction of the height left free above the highest point.


@dataclass(frozen=True, slots=True)
class Chart:
    """The paths of enqueued and acknowledged jobs, on one scale."""

    added: str
    finished: str
    area: str  # The area under ``finished``.


def chart(
    added: Sequence[int], finished: Sequence[int], width: int, height: int
) -> Chart | None:
    """Return the paths, or None if all values are 0."""
    highest = max((*added, *finished), default=0)
    if not highest:
        return None
    scale = height * (1 - _MARGIN) / highest
    enqueued, done = (_line(each, width, height, scale) for each in (added, finished))
    return Chart(enqueued, done, f"{done}V{height}H0z" if done else "")


def _line(values: Sequence[int], width: int, height: int, scale: float) -> str:
    step = width / max(len(values) - 1, 1)
    # The one-pixel offset keeps a line at zero visible.
    points = (
        f"{i * step:.0f} {height - 1 - value * scale:.1f}"
        for i, value in enumerate(values)
    )
    return f"M{' '.join(points)}" if values else ""
