"""Limit how many ordering keys the worker holds beyond its slots.

A killed worker stalls the key of each job that it had claimed, until the claims expire.
So at most one job with a key waits for each slot. Together with those that run, and
those whose settlements are unsent, the worker holds at most two for each slot.

A poll cannot exclude jobs with keys, so those beyond the limit go back to their queue.
To keep that rare, the more of a stream's jobs have keys, the fewer are prefetched.
"""

from __future__ import annotations

import math
from collections import Counter

from felixresp.tasks.execution import Delivery

# A stream's share of jobs with keys is an average over about this many jobs.
_WINDOW_JOBS = 100
_SHARE_MIN = 1e-6  # A lower share counts as none.


class KeyedJobs:
    """The jobs with ordering keys of all the worker's streams."""

    def __init__(self, slots: int) -> None:
        self._slots = slots
        # Each such job that runs or waits is noted by its stream and its entry ID.
        self.unfinished: set[tuple[str, str]] = set()
        # So many of a stream have ended, and their settlements may wait for a poll.
        self.unsent: Counter[str] = Counter()
        self._shares: dict[str, float] = {}  # A stream without such jobs has none.
        # A stream's share is an average of so many recent jobs.
        self._weights: dict[str, float] = {}

    @property
    def holds_too_many(self) -> bool:
        """Whether the unsent settlements must go without waiting for a poll."""
        return len(self.unfinished) + self.unsent.total() > 2 * self._slots

    def limit_prefetch(self, stream: str, count: int) -> int:
        """Return how many of the stream's jobs may wait, at most ``count``.

        If all jobs have keys, that is one for each slot. Otherwise it is so many that
        those with keys use about half of their limit, since their number varies.
        """
        share = self._shares.get(stream)
        if share is None:
            return count
        return min(count, math.floor(self._slots * (1 + share) / (2 * share)))

    def admit(
        self, stream: str, jobs: list[Delivery], job_count: int
    ) -> tuple[list[Delivery], list[Delivery]]:
        """Split claimed jobs into those to run, and those to return. ``job_count`` jobs
        run or wait already."""
        keyed_count = len([job for job in jobs if job.fields.get("key")])
        if jobs:
            self._update_share(stream, keyed_count, len(jobs))
        if not keyed_count:
            return jobs, []

        # Only the processes know which jobs wait, so assume that those with keys do.
        waiting = min(len(self.unfinished), max(job_count - self._slots, 0))
        admitted: list[Delivery] = []
        surplus = []
        for job in jobs:
            if job.fields.get("key"):
                waiting += job_count + len(admitted) >= self._slots
                if waiting > self._slots:
                    surplus.append(job)
                    continue
                self.unfinished.add((stream, job.entry_id))
            admitted.append(job)
        return admitted, surplus

    def note_end(self, job: Delivery) -> None:
        """Note that a job, with a key or without, no longer runs or waits."""
        place = job.stream, job.entry_id
        if place in self.unfinished:
            self.unfinished.remove(place)
            self.unsent[job.stream] += 1

    def _update_share(self, stream: str, keyed_count: int, count: int) -> None:
        earlier = self._weights.get(stream, 0) * math.exp(-count / _WINDOW_JOBS)
        weight = self._weights[stream] = earlier + count
        share = (self._shares.pop(stream, 0) * earlier + keyed_count) / weight
        if share >= _SHARE_MIN:
            self._shares[stream] = share
