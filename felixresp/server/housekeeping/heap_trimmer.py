"""Return memory to the system after a burst, once the server is idle.

Trimming can stall allocations for some milliseconds, so it waits until there is hardly
any load.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from threading import Thread
from typing import Final

from felixresp.clock import cpu_seconds
from felixresp.config import MiB
from felixresp.engine.due import NEVER
from felixresp.system.memory import resident_bytes, trim_heap

_CHECK_MS: Final = 1000
_IDLE_CPU_S: Final = 0.02  # Less CPU time than this between two checks means idle.
_GROWTH_MIN_BYTES: Final = 32 * MiB
# Memory freed by deleting strings goes unnoticed, so trim this often anyway.
_FORCED_TRIM_MS: Final = 600_000


class HeapTrimmer:
    """Trims the heap of an idle server.

    ``node_bytes`` returns the size of the cached entries; ``free_buffers`` frees
    working memory.
    """

    def __init__(
        self,
        now_ms: int,
        node_bytes: Callable[[], int],
        free_buffers: Callable[[], None],
    ) -> None:
        self._node_bytes = node_bytes
        self._free_buffers = free_buffers
        self._check_ms = NEVER
        self._forced_trim_ms = now_ms + _FORCED_TRIM_MS
        self._cpu_s = 0.0
        # The overhead after the last trim, or the lowest since.
        self._baseline_bytes = self._overhead_bytes()

    def check(self, now_ms: int) -> int:
        """Trim if the server is idle; return when to check again. Called whenever the
        server's timer fires."""
        if now_ms < self._check_ms < NEVER:
            return self._check_ms

        cpu_s, before_s = cpu_seconds(), self._cpu_s
        idle = self._check_ms < NEVER and cpu_s - before_s < _IDLE_CPU_S
        self._cpu_s = cpu_s
        self._check_ms = NEVER if idle else now_ms + _CHECK_MS

        if idle:
            self._maybe_trim(now_ms)
        return self._check_ms

    def _maybe_trim(self, now_ms: int) -> None:
        """Trim on a thread, if the overhead has grown enough or a forced trim is
        due."""
        overhead_bytes = self._overhead_bytes()
        self._baseline_bytes = min(self._baseline_bytes, overhead_bytes)

        if (
            overhead_bytes > self._baseline_bytes + _GROWTH_MIN_BYTES
            or now_ms >= self._forced_trim_ms
        ):
            self._forced_trim_ms = now_ms + _FORCED_TRIM_MS
            self._free_buffers()
            with suppress(RuntimeError):  # The system may allow no more threads.
                Thread(target=self._trim, daemon=True).start()

    def _trim(self) -> None:
        trim_heap()
        self._baseline_bytes = self._overhead_bytes()

    def _overhead_bytes(self) -> int:
        """Resident memory other than the cached entries."""
        resident, _ = resident_bytes()
        return resident - self._node_bytes()
