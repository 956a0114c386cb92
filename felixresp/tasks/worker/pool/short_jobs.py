"""Check on the quick and the prefetched jobs, every few milliseconds.

A prefetched job that gets no slot soon is taken back, for any worker to run. That needs
no help from its process, which may be frozen, or in a call into C that holds the GIL:
``ipc.Activity.take`` says why the process cannot start the job later.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import deque
from collections.abc import Iterable
from typing import Protocol

from felixresp.tasks.worker.ipc import Assignment
from felixresp.tasks.worker.pool.process import Process
from felixresp.tasks.worker.pool.quick_jobs import QuickJobs

_CHECK_S = 0.004
_WAIT_MAX_S = 0.1  # The longest that a prefetched job waits for a slot.


class Owner(Protocol):
    def all_processes(self) -> list[Process]: ...

    def take_back(self, jobs: list[Assignment], process: Process | None) -> None: ...

    def assign_and_wake(self) -> None: ...


class ShortJobs:
    """``queues`` have the pool's jobs that are not assigned to a process yet."""

    def __init__(
        self, pool: Owner, queues: Iterable[deque[Assignment]], quick_jobs: QuickJobs
    ) -> None:
        self._pool = pool
        self._queues = queues
        self._quick_jobs = quick_jobs
        self._timer: asyncio.TimerHandle | None = None

    def watch(self) -> None:
        """Check for as long as a job is waiting, revoked or quick. After that, each
        process wakes the supervisor for its reports."""
        if not self._timer:
            self._timer = asyncio.get_running_loop().call_later(_CHECK_S, self._check)

    def revoke_all(self) -> None:
        self._revoke_waiting(claimed_before=math.inf)
        self.watch()

    def _check(self) -> None:
        self._timer = None
        # Look for waiting jobs before collecting. If none is left, the reports that
        # were written without a wake are all in the pipes by now.
        needs_check = self._revoke_waiting(time.monotonic() - _WAIT_MAX_S)
        for process in self._pool.all_processes():
            process.collect()
            self._quick_jobs.check(process)
            if revoked := process.revoked_jobs():
                self._pool.take_back(revoked, process)
            needs_check |= process.has_revoked_jobs

        if needs_check or self._quick_jobs.are_running:
            self.watch()
        self._pool.assign_and_wake()

    def _revoke_waiting(self, claimed_before: float) -> bool:
        """Revoke each prefetched job that was claimed before that time, and those that
        wait behind it. Return whether any job was waiting."""
        is_any_waiting = False
        for process in self._pool.all_processes():
            if oldest := next(process.waiting_jobs(), None):
                is_any_waiting = True
                if oldest.since < claimed_before:
                    process.revoke_waiting()

        for queue in self._queues:
            if prefetched := [job for job in queue if job.is_prefetched]:
                is_any_waiting = True
                if prefetched[0].since < claimed_before:
                    for job in prefetched:
                        queue.remove(job)
                    self._pool.take_back(prefetched, None)
        return is_any_waiting
