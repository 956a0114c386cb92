"""How many of a group's dead letters died in each minute of the last hour."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from felixresp.engine.rates import MINUTE_MS, MINUTES

_SPARE: Final = 60  # So many minutes that are over may be kept besides.


class DeadLetterRate:
    """Letters that left the list do not count. Times are unix ms."""

    __slots__ = ("_minutes", "newest_ms")

    def __init__(self) -> None:
        self._minutes: dict[int, int] = {}
        self.newest_ms = 0  # It may be that of a letter that left.

    def add(self, times_ms: Iterable[int]) -> None:
        minutes = self._minutes
        for dead_ms in times_ms:
            minute = dead_ms // MINUTE_MS
            minutes[minute] = minutes.get(minute, 0) + 1
            self.newest_ms = max(self.newest_ms, dead_ms)
            if len(minutes) > MINUTES + _SPARE:
                for over in sorted(minutes)[:_SPARE]:
                    del minutes[over]

    def remove(self, times_ms: Iterable[int]) -> None:
        minutes = self._minutes
        for dead_ms in times_ms:
            minute = dead_ms // MINUTE_MS
            if minutes.get(minute, 0) > 1:
                minutes[minute] -= 1
            else:
                minutes.pop(minute, None)

    def within_hour(self, now_ms: int) -> int:
        return sum([self._minutes[at] for at in self._last_hour(now_ms)])

    def began_ms(self, now_ms: int) -> int:
        """When the first minute began that within_hour() counts; 0 for none."""
        return min(self._last_hour(now_ms), default=0) * MINUTE_MS

    def _last_hour(self, now_ms: int) -> list[int]:
        """Its minutes. A clock that was ahead is set back by little, or its times are
        of no use."""
        minute = now_ms // MINUTE_MS
        return [at for at in self._minutes if -MINUTES < at - minute < MINUTES]


NO_DEATHS: Final = DeadLetterRate()  # All groups without dead letters share it.
