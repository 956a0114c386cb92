"""What the server has used since its start, for INFO: memory, time, and how fast its
totals grow."""

from __future__ import annotations

from felixresp.system.memory import resident_bytes

_LEAST_MS = 1000


class Usage:
    """Made before the data is loaded. All totals are 0 then."""

    def __init__(self, now_ms: int) -> None:
        self.started_ms = self._cleared_ms = now_ms
        self.startup_bytes, _ = resident_bytes()
        self._idle_before_ms = 0
        self._measured: dict[str, tuple[int, int, float]] = {}

    def clear(self, now_ms: int, idle_ms: int) -> None:
        """Count anew. ``idle_ms`` goes on."""
        self._cleared_ms, self._idle_before_ms = now_ms, idle_ms

    def busy_ms(self, now_ms: int, idle_ms: int) -> int:
        """So long there was something to do."""
        passed_ms = now_ms - self._cleared_ms
        return max(passed_ms - (idle_ms - self._idle_before_ms), 0)

    def rate(self, now_ms: int, name: str, total: int) -> float:
        """How much the total grew a second since somebody last asked, a second ago or
        longer."""
        start = self.started_ms, 0, 0.0
        measured_ms, before, rate = self._measured.get(name, start)
        passed_ms = now_ms - measured_ms
        if passed_ms >= _LEAST_MS:
            more = max(total - before, 0)  # It may have been cleared.
            rate = more * 1000 / passed_ms
            self._measured[name] = now_ms, total, rate
        return rate
