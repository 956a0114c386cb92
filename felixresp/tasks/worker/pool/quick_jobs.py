"""The fast path for jobs that take less time than it costs to hand them over.

A backlog of such jobs moves in batches. Each process runs its share in one thread, and
wakes the supervisor once (``report_pipe``). The next poll waits for the whole batch, so
that one round trip and one fsync settle it and fill all slots again. Nothing is claimed
ahead.

Which jobs are quick is a guess from their task's recent jobs. A wrong guess costs a few
milliseconds: then polls resume, and each job that is left gets its own thread.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

from felixresp.tasks.worker.ipc import Assignment, Finished
from felixresp.tasks.worker.pool.process import Process

_QUICK_S = 0.0005
# A batch may take _QUICK_S for each slot, but within these two limits.
_WAIT_MIN_S = 0.004
_WAIT_MAX_S = 0.02
_LONG_S = 0.05
_WEIGHT = 1 / 32  # The weight of the latest job in its task's moving average.
_OUTLIER_S = 0.02  # A longer job counts as this, so that the average recovers soon.


def takes_batches(process: Process) -> bool:
    """Tell whether quick jobs may share a thread in this process.

    They may not while it has a long job. If that job computes, a thread waits 5 ms for
    the GIL after each write, and only separate threads can overlap those waits.
    """
    long_ago = time.monotonic() - _LONG_S
    oldest = next(iter(process.jobs.values()), None)
    has_long_job = oldest is not None and oldest.since < long_ago
    return not (process.is_isolated or has_long_job)


class QuickJobs:
    """Knows which tasks are quick, and times the batch that is running."""

    def __init__(self, concurrency: int, on_overdue: Callable[[], None]) -> None:
        self._wait_s = min(max(concurrency * _QUICK_S, _WAIT_MIN_S), _WAIT_MAX_S)
        self._on_overdue = on_overdue
        self._average_s: dict[str, float] = {}  # By task, for those that the app has.
        self._batch: set[Assignment] = set()  # The quick jobs that have not ended.
        self._timer: asyncio.TimerHandle | None = None

    @property
    def are_running(self) -> bool:
        return bool(self._batch)

    def note_start(self, job: Assignment) -> None:
        """Decide whether a job that goes to a process is quick."""
        job.is_quick = self._average_s.get(job.delivery.task, _QUICK_S) < _QUICK_S
        if job.is_quick:
            if not self._batch:
                loop = asyncio.get_running_loop()
                self._timer = loop.call_later(self._wait_s, self._give_up)
            self._batch.add(job)

    def note_end(self, job: Assignment, report: Finished) -> None:
        if report.took_s is not None:
            took_s = min(report.took_s, _OUTLIER_S)
            average_s = self._average_s.get(report.task, took_s)
            self._average_s[report.task] = average_s + _WEIGHT * (took_s - average_s)

        self._batch.discard(job)
        if self._timer and not self._batch:
            self._timer.cancel()

    def _give_up(self) -> None:
        self._batch.clear()
        self._on_overdue()
