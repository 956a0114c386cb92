"""Per-minute counts of entries added and finished, for the last hour.

Commands only increment counters, and record no times. On its first change in a minute,
a stream is put into ``Rates.moved`` with its counter's previous value. Once a minute,
groups/stats/rate_sampler.py samples only those streams, so a million idle streams cost
nothing.
"""

from __future__ import annotations

from array import array
from collections.abc import Sequence
from itertools import islice
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from felixresp.engine.value import Value


MINUTE_MS: Final = 60_000
MINUTES: Final = 60  # Length of the history.
RECENT_MINUTES: Final = 15  # How long refused and expired jobs count as recent.
DIGITS: Final = 3  # Decimals in reported per-second rates.


def next_minute(now_ms: int) -> int:
    """Return the time at which the next minute begins."""
    return (now_ms // MINUTE_MS + 1) * MINUTE_MS


def add_to_minute(
    by_minute: dict[int, int] | None, count: int, now_ms: int, minutes: int
) -> dict[int, int]:
    """Count rare events by the number of their minute, and return the counts. Those of
    the current minute and the ``minutes`` before it are kept."""
    by_minute, minute = by_minute or {}, now_ms // MINUTE_MS
    by_minute[minute] = by_minute.get(minute, 0) + count
    if len(by_minute) > minutes + 1:
        del by_minute[min(by_minute)]
    return by_minute


def sum_of_minutes(by_minute: dict[int, int] | None, now_ms: int, minutes: int) -> int:
    """Add up the counts of the current minute and the ``minutes`` before it."""
    if by_minute is None:
        return 0
    first = now_ms // MINUTE_MS - minutes
    return sum([count for at, count in by_minute.items() if at >= first])


class _Counts:
    """Counts of successive minutes, the last of which ended at minute ``end``."""

    __slots__ = ("each", "end")

    def __init__(self) -> None:
        self.each = array("Q")
        self.end = 0


class Rates:
    """The history of each stream and group, keyed by its unique number."""

    __slots__ = ("_counts", "began_ms", "minute", "moved")

    def __init__(self, now_ms: int = 0) -> None:
        self.began_ms = now_ms  # Nothing is known before this time.
        self.minute = now_ms // MINUTE_MS  # All earlier minutes are counted.
        # The values that changed in the current minute, each with what its counter was
        # when the minute began.
        self.moved: dict[Value, int] = {}
        # Ordered by last activity, oldest first.
        self._counts: dict[int, _Counts] = {}

    @property
    def end_ms(self) -> int:
        """The end of the last minute that was counted."""
        return self.minute * MINUTE_MS

    def begin_minute(self, now_ms: int) -> dict[Value, int]:
        """Start a new minute; return the changed values that remain to be counted."""
        self.minute = now_ms // MINUTE_MS
        moved, self.moved = self.moved, {}
        return moved

    def add(self, number: int, count: int) -> None:
        """Record the count of the minute that just ended."""
        counts = self._counts.pop(number, None)
        if counts is None:
            counts = _Counts()
        self._counts[number] = counts

        each = counts.each
        idle_minutes = min(self.minute - 1 - counts.end, MINUTES) if each else 0
        each.extend([0] * idle_minutes)
        each.append(count)
        del each[:-MINUTES]
        counts.end = self.minute

    def forget(self, number: int) -> None:
        """Drop the history of a stream or group that is gone."""
        self._counts.pop(number, None)

    def forget_old(self, at_most: int) -> int:
        """Drop histories that have been idle for an hour; return how many."""
        old = []
        for number, counts in islice(self._counts.items(), at_most):
            if counts.end > self.minute - MINUTES:
                break
            old.append(number)
        for number in old:
            del self._counts[number]
        return len(old)

    def last(self, number: int) -> int:
        """Return the count of the minute that just ended."""
        counts = self._counts.get(number)
        return counts.each[-1] if counts and counts.end == self.minute else 0

    def hour(self, number: int, minutes: int = MINUTES) -> Sequence[int]:
        """Return the counts of the ``minutes`` up to ``end_ms``, oldest first."""
        counts = self._counts.get(number)
        if counts is None:
            return [0] * minutes
        series, end = [0] * minutes, minutes - (self.minute - counts.end)
        if end > 0:
            each = counts.each[-end:]
            series[end - len(each) : end] = each.tolist()
        return series

    def ended_ms(self, number: int) -> int:
        """Return the end of the last minute with any activity; 0 if unknown."""
        counts = self._counts.get(number)
        return counts.end * MINUTE_MS if counts else 0

    def weight(self, minute: int, now_ms: int) -> float:
        """Return the share of a minute's count that belongs to the last 60 seconds."""
        if minute == self.minute - 1:
            return max(MINUTE_MS - (now_ms - self.end_ms), 0) / MINUTE_MS
        return 1.0 if minute == self.minute else 0.0

    def per_second(self, number: int, recent: int, now_ms: int) -> float:
        """Return the rate over a sliding window of 60 seconds.

        ``recent`` is the count since ``end_ms``. The previous minute is weighted by the
        part of it that is still in the window.
        """
        return (recent + self.last(number) * self.weight(self.minute - 1, now_ms)) / 60
