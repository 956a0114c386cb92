"""Choose the process for each job."""

from __future__ import annotations

import time
from collections import deque

from felixresp.tasks.worker.ipc import Assignment
from felixresp.tasks.worker.pool.process import Process
from felixresp.tasks.worker.pool.quick_jobs import QuickJobs, takes_batches


def place(
    jobs: deque[Assignment], processes: list[Process], slots: int, quick: QuickJobs
) -> int:
    """Assign jobs from the front of the queue, using at most ``slots`` more slots.

    Return how many of them must wait for a slot, and are not quick.
    """
    may_batch = set(filter(takes_batches, processes))

    def assign_next(process: Process) -> Assignment:
        job = jobs.popleft()
        # Polls wait for quick jobs. An isolated process has only one of them, unless
        # they are prefetched, so that wait would gain nothing.
        if process in may_batch and (job.is_prefetched or not process.is_isolated):
            quick.note_start(job)
        else:
            job.is_quick = False
        process.assign(job)
        return job

    # Each job goes to the first process with the most free slots.
    free = {process: process.free_slots for process in processes}
    while jobs and slots > 0 and any(free.values()):
        process = max(free, key=free.__getitem__)
        process.grant_slot()
        assign_next(process)
        free[process] = process.free_slots
        slots -= 1

    # Further prefetched jobs wait in the process with the fewest jobs.
    slow = 0
    candidates = processes if jobs else []
    sizes = {one: len(one.jobs) for one in candidates if _lets_jobs_wait(one)}
    while jobs and jobs[0].is_prefetched and sizes:
        process = min(sizes, key=sizes.__getitem__)
        slow += not assign_next(process).is_quick
        sizes[process] += 1
        if not process.takes_jobs:
            del sizes[process]

    for process in processes:
        process.flush()
    return slow


def _lets_jobs_wait(process: Process) -> bool:
    """Tell whether a slot of the process will be free soon. That is likely if its
    latest job is a prefetched one, since those are short."""
    latest = next(reversed(process.jobs.values()), None)
    if latest is None or not latest.is_prefetched:
        return False
    return process.takes_jobs and not process.has_only_long_jobs(time.monotonic())
