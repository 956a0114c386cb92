"""What came into each stream and what each group got done, minute by minute, an hour
back.

Commands only count; none of them notes a time. A stream that changes for the first
time in a minute is noted with what its counter said before. Once a minute those are
looked at, see groups/minutes.py: a million streams that rest cost nothing.
"""

from __future__ import annotations

from array import array
from collections.abc import Sequence
from itertools import islice
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from felixresp.engine.value import Value


MINUTE_MS: Final = 60_000
MINUTES: Final = 60  # So many are remembered.
DIGITS: Final = 3  # So many decimals are told of what happens in a second.


def next_minute(now_ms: int) -> int:
    """When the next minute begins."""
    return (now_ms // MINUTE_MS + 1) * MINUTE_MS


class _Counts:
    """Of successive minutes; the last of them ended at minute ``end``."""

    __slots__ = ("each", "end")

    def __init__(self) -> None:
        self.each = array("Q")
        self.end = 0


class Rates:
    """Streams and groups are known by their numbers, which no others get."""

    __slots__ = ("_counts", "began_ms", "minute", "moved")

    def __init__(self, now_ms: int = 0) -> None:
        self.began_ms = now_ms  # Nothing is known of what was before.
        self.minute = now_ms // MINUTE_MS  # All minutes before this one are counted.
        # What changed in the minute that runs, with its counter at the beginning.
        self.moved: dict[Value, int] = {}
        # Who counted last stands last.
        self._counts: dict[int, _Counts] = {}

    @property
    def end_ms(self) -> int:
        """The end of the last minute that was counted."""
        return self.minute * MINUTE_MS

    def begin_minute(self, now_ms: int) -> dict[Value, int]:
        """What changed in the minutes before this one, to be counted."""
        self.minute = now_ms // MINUTE_MS
        moved, self.moved = self.moved, {}
        return moved

    def add(self, number: int, count: int) -> None:
        """So much happened in the minute that ended last."""
        counts = self._counts.pop(number, None)
        if counts is None:
            counts = _Counts()
        self._counts[number] = counts
        each = counts.each
        rested = min(self.minute - 1 - counts.end, MINUTES) if each else 0
        each.extend([0] * rested)
        each.append(count)
        del each[:-MINUTES]
        counts.end = self.minute

    def forget_old(self, at_most: int) -> int:
        """What rested for an hour is not remembered any more; returns how many."""
        old = []
        for number, counts in islice(self._counts.items(), at_most):
            if counts.end > self.minute - MINUTES:
                break
            old.append(number)
        for number in old:
            del self._counts[number]
        return len(old)

    def last(self, number: int) -> int:
        """How much happened in the minute that ended last."""
        counts = self._counts.get(number)
        return counts.each[-1] if counts and counts.end == self.minute else 0

    def hour(self, number: int, minutes: int = MINUTES) -> Sequence[int]:
        """So many minutes up to ``end_ms``, oldest first."""
        counts = self._counts.get(number)
        if counts is None:
            return [0] * minutes
        found, end = [0] * minutes, minutes - (self.minute - counts.end)
        if end > 0:
            each = counts.each[-end:]
            found[end - len(each) : end] = each.tolist()
        return found

    def ended_ms(self, number: int) -> int:
        """When the last minute ended in which something happened; 0 if that is not
        known."""
        counts = self._counts.get(number)
        return counts.end * MINUTE_MS if counts else 0

    def per_second(self, number: int, since: int, now_ms: int) -> float:
        """Over the last minute. ``since`` is how much happened since ``end_ms``; of the
        minute before that, the part counts that is not over for a minute yet."""
        left_ms = max(MINUTE_MS - (now_ms - self.end_ms), 0)
        return (since + self.last(number) * left_ms / MINUTE_MS) / 60
