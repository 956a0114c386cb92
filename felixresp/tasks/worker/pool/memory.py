"""Whether the worker's memory allows more isolated processes."""

from __future__ import annotations

import time
from contextlib import suppress
from functools import cached_property

from felixresp.system.memory import Sizes, sizes_of, usable_bytes
from felixresp.tasks.worker.pool.preload import Preloader
from felixresp.tasks.worker.pool.process import Process

# The share of the usable memory above which no more isolated processes start.
_SHARE = 0.8
_MEASURE_S = 1.0
# Measuring gigabytes is slow, and stalls the supervisor. So the pause between
# measurements is at least this many times as long as the last one took.
_PAUSE_FACTOR = 20


class MemoryBudget:
    def __init__(self, preloader: Preloader | None) -> None:
        self._preloader = preloader
        self._sizes: dict[int, Sizes] = {}  # By process ID.
        self._measure_at = 0.0

    def allows(self, processes: list[Process], new: int) -> bool:
        """Tell whether so many new processes fit, each as large as the largest."""
        sizes = [process.resident_bytes for process in processes]
        largest = max(sizes, default=0)
        needed = sum(sizes) + new * largest

        # Resident sizes overestimate, since they include shared pages and mapped files.
        # An exact measurement is slow, so skip it if everything fits anyway, even with
        # a preloading process as large as the largest.
        if needed + largest > self._limit:
            pids = [each.pid for each in (self._preloader, *processes) if each]
            with suppress(OSError):  # The kernel is old, or a process has just ended.
                needed = self._measured_total(list(filter(None, pids)), new)
        return needed <= self._limit

    def _measured_total(self, pids: list[int], new: int) -> int:
        """Return the memory needed with ``new`` more processes.

        Shared pages count once, and pages that the kernel can drop do not count. A new
        process adds only private memory.
        """
        if (began := time.monotonic()) >= self._measure_at:
            self._sizes = {pid: sizes_of(pid) for pid in pids}
            now = time.monotonic()
            self._measure_at = now + max(_MEASURE_S, _PAUSE_FACTOR * (now - began))

        known = [self._sizes[pid] for pid in pids if pid in self._sizes]
        new += len(pids) - len(known)
        largest = max((sizes.private for sizes in known), default=0)
        return sum(sizes.undroppable_pss for sizes in known) + new * largest

    @cached_property
    def _limit(self) -> float:
        return _SHARE * usable_bytes()
