"""The geometry of a timeline: where its bars and ticks are, in percent of its width."""

from __future__ import annotations

from typing import NamedTuple

from felixresp.text.formatting import timestamp

_WIDTH_MIN = 0.5  # The least width of a bar, so that a moment can be seen.
_TICKS_MAX = 5
# Outside this range, a tick's label would leave the axis or overlap the label "now".
_TICKS_FROM, _TICKS_TO = 7, 86
_MINUTE_MS, _HOUR_MS, _DAY_MS = 60_000, 3_600_000, 86_400_000
_INTERVALS_MS = (
    *(unit * n for unit in (1000, _MINUTE_MS) for n in (1, 2, 5, 10, 15, 30)),
    *(_HOUR_MS * n for n in (1, 2, 3, 6, 12)),
)


class TimeAxis(NamedTuple):
    began: int  # Unix milliseconds.
    ended: int

    def place(self, began: int, ended: int) -> tuple[float, float]:
        """Return a bar's left edge and its width. It never leaves the axis."""
        left = self._percent(began)
        width = max(self._percent(ended) - left, _WIDTH_MIN)
        return round(min(left, 100 - width), 2), round(width, 2)

    def ticks(self) -> list[tuple[float, str]]:
        """Return the positions and labels of a few round times, in UTC."""
        least = (self.ended - self.began) // _TICKS_MAX
        days = (least // _DAY_MS + 1) * _DAY_MS
        interval = next((ms for ms in _INTERVALS_MS if ms >= least), days)
        times = range(self.began - self.began % interval, self.ended, interval)
        return [
            (round(self._percent(ms), 2), _label(ms, interval))
            for ms in times
            if _TICKS_FROM <= self._percent(ms) <= _TICKS_TO
        ]

    def _percent(self, ms: int) -> float:
        span = max(self.ended - self.began, 1)
        return 100 * min(max(ms - self.began, 0), span) / span


def _label(ms: int, interval: int) -> str:
    if interval >= _HOUR_MS and not ms % _DAY_MS:
        return timestamp(ms, ms - _DAY_MS).partition(" ")[0]
    clock = timestamp(ms, ms)
    return clock if interval < _MINUTE_MS else clock[:5]
