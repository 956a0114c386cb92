"""The jobs of a process that have a slot, and those that wait for one."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from itertools import islice

from felixresp.tasks.execution import Run
from felixresp.tasks.worker.ipc import Activity, Assignment, Stale

Decoded = tuple[Assignment, Run]


class Slots:
    """Lets jobs start in the order of their arrival. Any thread may use it.

    Quick plain jobs start one at a time, so one thread runs them all. Several threads
    would only compete for the GIL.
    """

    def __init__(self, activity: Activity, on_stale: Callable[[Stale], None]) -> None:
        self._activity = activity
        self._on_stale = on_stale
        self._lock = threading.Lock()
        self._waiting: deque[Decoded] = deque()
        self._running: set[int] = set()  # The places of the jobs that have a slot.
        # The place of the quick plain job whose turn it is.
        self._quick_place: int | None = None

    @property
    def has_waiting(self) -> bool:
        return bool(self._waiting)

    def add(self, jobs: list[Decoded]) -> None:
        with self._lock:
            self._waiting += jobs

    def fill(self) -> list[Decoded]:
        """Give the free slots to waiting jobs, and return these jobs. Report those
        that must not start, because the worker was frozen after their poll."""
        activity, waiting = self._activity, self._waiting
        started = []
        stale = []
        with self._lock:
            while waiting and len(self._running) < activity.granted_slots[0]:
                job, run = waiting[0]
                takes_turns = job.is_quick and not run.is_async
                if takes_turns and self._quick_place is not None:
                    break

                waiting.popleft()
                if not activity.take(job):
                    continue
                # A job with an error only has its hooks left, which no other worker
                # would run.
                is_stale = job.delivery.polled_at < activity.pulse.trusted_from()
                if is_stale and not job.error:
                    stale.append(job.place)
                    continue

                self._running.add(job.place)
                started.append((job, run))
                if takes_turns:
                    self._quick_place = job.place

        if stale:
            self._on_stale(Stale(stale))
        return started

    def take_without_slot(self, job: Assignment) -> bool:
        """Take a job that will not run here, so that it may be reported."""
        with self._lock:
            return self._activity.take(job)

    def release(self, place: int) -> None:
        """Free a job's slot. Its place may be reused as soon as it is reported."""
        self._running.discard(place)
        if self._quick_place == place:
            self._quick_place = None

    def stop_taking_turns(self) -> None:
        """Let the next jobs start together, since a quick one has turned out slow."""
        with self._lock:
            self._quick_place = None
            jobs = (job for job, _ in self._waiting if self._activity.is_offered(job))
            for job in islice(jobs, self._activity.slots):
                job.is_quick = False

    def drop_waiting(self) -> None:
        with self._lock:
            self._waiting.clear()
