"""Take back the prefetched jobs that get no slot soon, for any worker to run.

This needs no help from the process in which they wait: it may be frozen, or a call into
C may hold its GIL. ``ipc.Activity.take`` says why that process cannot start them later.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable, Iterable

from felixresp.tasks.worker.ipc import Assignment
from felixresp.tasks.worker.pool.process import Process

_WAIT_MAX_S = 0.1
_CHECK_S = 0.01


class WaitingJobs:
    """Checks the jobs that wait in processes, and those that wait in ``queues`` for a
    process. ``take_back`` gets the late ones, and their process if they have one."""

    def __init__(
        self,
        processes: Callable[[], list[Process]],
        queues: Iterable[deque[Assignment]],
        take_back: Callable[[list[Assignment], Process | None], None],
    ) -> None:
        self._processes = processes
        self._queues = queues
        self._take_back = take_back
        self._timer: asyncio.TimerHandle | None = None

    def watch(self) -> None:
        """Check until no job is waiting. Call this after a prefetch or a revocation."""
        if not self._timer:
            self._timer = asyncio.get_running_loop().call_later(_CHECK_S, self._check)

    def take_back_all(self) -> None:
        for process in self._processes():
            process.revoke_waiting()
        self._check_queues(late_before=time.monotonic())
        self.watch()

    def _check(self) -> None:
        self._timer = None
        late_before = time.monotonic() - _WAIT_MAX_S
        self._check_queues(late_before)

        for process in self._processes():
            if revoked := process.revoked_jobs():
                self._take_back(revoked, process)
            oldest = next(process.waiting_jobs(), None)
            if oldest and oldest.since < late_before:
                process.revoke_waiting()
            if oldest or process.has_revoked_jobs:
                self.watch()

    def _check_queues(self, late_before: float) -> None:
        for queue in self._queues:
            prefetched = [job for job in queue if job.is_prefetched]
            if prefetched and prefetched[0].since < late_before:
                for job in prefetched:
                    queue.remove(job)
                self._take_back(prefetched, None)
            elif prefetched:
                self.watch()
