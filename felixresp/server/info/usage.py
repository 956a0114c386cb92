"""Memory at startup and of clients, busy time and instantaneous rates, for INFO."""

from __future__ import annotations

from felixresp.server.info.clients import ClientBuffers
from felixresp.system.memory import resident_bytes

_SAMPLE_MIN_MS = 1000


class Usage:
    """Measures the server's use of time and memory.

    It is created before the data is loaded, while all totals are 0.
    """

    def __init__(self, now_ms: int) -> None:
        self.started_ms = self._cleared_ms = now_ms
        self.startup_bytes, _ = resident_bytes()
        self.buffers = ClientBuffers()
        self._idle_before_ms = 0
        self._measured: dict[str, tuple[int, int, float]] = {}

    def clear(self, now_ms: int, idle_ms: int) -> None:
        """Reset the busy time. ``idle_ms`` is a running total that is never reset."""
        self._cleared_ms, self._idle_before_ms = now_ms, idle_ms

    def restart(self, now_ms: int, idle_ms: int) -> None:
        """Forget all samples, after the clock has gone back."""
        self.clear(now_ms, idle_ms)
        self.buffers = ClientBuffers()
        self._measured.clear()

    def busy_ms(self, now_ms: int, idle_ms: int) -> int:
        """Time spent working since the last reset."""
        elapsed_ms = now_ms - self._cleared_ms
        return max(elapsed_ms - (idle_ms - self._idle_before_ms), 0)

    def rate(self, now_ms: int, name: str, total: int) -> float:
        """Growth of ``total`` per second since the last sample. A call takes a new
        sample if the last one is at least a second old."""
        start = self.started_ms, 0, 0.0
        measured_ms, before, rate = self._measured.get(name, start)
        elapsed_ms = now_ms - measured_ms
        if elapsed_ms >= _SAMPLE_MIN_MS:
            growth = max(total - before, 0)  # The total may have been reset.
            rate = growth * 1000 / elapsed_ms
            self._measured[name] = now_ms, total, rate
        return rate
