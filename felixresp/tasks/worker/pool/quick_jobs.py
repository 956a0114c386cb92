"""The fast path for jobs that take less time than it costs to hand them over.

Each process runs such jobs in one thread, and reports them without waking the
supervisor (``report_pipe``), which collects the reports every few milliseconds. So one
round trip and one fsync settle many jobs, and claim the next ones.

Which jobs are quick is a guess from their task's recent jobs. A wrong guess costs a few
milliseconds: then polls resume, and the jobs that are left get their own threads.
"""

from __future__ import annotations

import time

from felixresp.tasks.worker.ipc import START_WAITING, Assignment, Finished
from felixresp.tasks.worker.pool.process import Process

_QUICK_S = 0.0005
_ENDED_MIN = 4  # If fewer jobs end between two checks, they have turned slow.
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
    return oldest is None or oldest.since >= long_ago


class QuickJobs:
    """Knows which tasks are quick, and notices when their jobs turn slow."""

    def __init__(self) -> None:
        self._average_s: dict[str, float] = {}  # By task, for those that the app has.
        self._batch: set[Assignment] = set()  # The quick jobs that have not ended.

    @property
    def are_running(self) -> bool:
        return bool(self._batch)

    def note_start(self, job: Assignment) -> None:
        """Decide whether a job that goes to a process is quick."""
        job.is_quick = self._average_s.get(job.delivery.task, _QUICK_S) < _QUICK_S
        if job.is_quick:
            self._batch.add(job)

    def note_end(self, report: Finished) -> None:
        if report.took_s is not None:
            took_s = min(report.took_s, _OUTLIER_S)
            average_s = self._average_s.get(report.task, took_s)
            self._average_s[report.task] = average_s + _WEIGHT * (took_s - average_s)

    def forget(self, job: Assignment) -> None:
        """Note that the job has left its process."""
        self._batch.discard(job)

    def check(self, process: Process) -> None:
        """Spread the process's jobs over threads if few ended since the last check."""
        is_slow = process.quiet_reports < _ENDED_MIN
        process.quiet_reports = 0
        if is_slow and not self._batch.isdisjoint(process.jobs.values()):
            process.tell(START_WAITING)
            if len(process.jobs) <= process.used_slots:
                self._batch.difference_update(process.jobs.values())
