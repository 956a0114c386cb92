"""Check on the quick and the prefetched jobs, every few milliseconds.

A prefetched job that waits behind long jobs is revoked, and goes to another process. If
it gets no slot soon, it returns to its queue, for any worker to run. That needs no help
from its process, which may be frozen, or in a call into C that holds the GIL:
``ipc.Activity.take`` says why the process cannot start the job later.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Iterable
from typing import Protocol

from felixresp.tasks.prefetch.count import WAIT_MAX_S
from felixresp.tasks.worker.ipc import Assignment
from felixresp.tasks.worker.pool.process import Process
from felixresp.tasks.worker.pool.quick_jobs import QuickJobs

_CHECK_S = 0.004


class Owner(Protocol):
    is_draining: bool

    def all_processes(self) -> list[Process]: ...

    def unassign(self, process: Process, jobs: list[Assignment]) -> None: ...

    def give_back_waiting(self, job: Assignment) -> None: ...

    def assign_and_wake(self) -> None: ...


class ShortJobs:
    """Runs the checks on one timer.

    ``queues`` have the pool's jobs that are not assigned to a process yet.
    """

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

    def give_back_all(self) -> None:
        """Give back all waiting jobs. Call this when the pool begins to drain."""
        for process in self._pool.all_processes():
            process.revoke_waiting()
        self._check_queues()
        self.watch()

    def _check(self) -> None:
        self._timer = None
        is_any_waiting = False
        for process in self._pool.all_processes():
            is_any_waiting |= self._check_process(process)
        is_any_waiting |= self._check_queues()

        if is_any_waiting or self._quick_jobs.are_running:
            self.watch()
        self._pool.assign_and_wake()

    def _check_process(self, process: Process) -> bool:
        """Collect reports, and revoke late jobs. Return whether a job was waiting."""
        # Look for a waiting job before collecting. If there is none, all reports that
        # will come without a wake are in the pipe by now.
        oldest = next(process.waiting_jobs(), None)
        process.collect()
        self._quick_jobs.check(process)

        if revoked := process.revoked_jobs():
            self._pool.unassign(process, revoked)
        elif oldest and (
            self._is_late(oldest) or process.has_only_long_jobs(time.monotonic())
        ):
            process.revoke_waiting()
        return oldest is not None or process.has_revoked_jobs

    def _check_queues(self) -> bool:
        """Give back a queue's prefetched jobs if one of them is late.

        Return whether a job is still waiting.
        """
        is_any_waiting = False
        for queue in self._queues:
            prefetched = [job for job in queue if job.is_prefetched]
            if any(map(self._is_late, prefetched)):
                for job in prefetched:
                    queue.remove(job)
                    self._pool.give_back_waiting(job)
            elif prefetched:
                is_any_waiting = True
        return is_any_waiting

    def _is_late(self, job: Assignment) -> bool:
        return self._pool.is_draining or job.since < time.monotonic() - WAIT_MAX_S
