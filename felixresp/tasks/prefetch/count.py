"""Decide how many jobs of a stream a worker claims beyond its slots.

Without prefetching, the slots idle during each round trip and each fsync. Prefetched
jobs go back to the queue if they get no slot soon.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from felixresp.tasks.app import App
from felixresp.tasks.execution import Delivery, suspects

# The worker aims for this average time from a job's claim to its end. So it prefetches
# nothing of a stream whose jobs take longer.
SHORT_S = 0.02
WAIT_MAX_S = 0.1  # A prefetched job waits at most this long for a slot.
WAITING_MAX = 200  # At most this many jobs wait for a slot in one process.
# After prefetching has proved wrong, about this many short jobs must end first.
_PENALTY = 1000
# This many must end after a prefetch that found nothing, or a job of an unknown task.
_SMALL_PENALTY = 100
_LIMITED_S = 5.0  # How long a stream counts as limited before the worker asks again.


def never_prefetched(app: App) -> set[str]:
    """Return the queues for which the app declares a task with few attempts."""
    tasks = app.tasks.values()
    return {task.queue.name for task in tasks if are_few(task.max_attempts)}


def are_few(max_attempts: int) -> bool:
    """Tell whether a task's jobs cannot afford an attempt that they never started. A
    worker that is killed costs one to each job that it has claimed."""
    return 0 < max_attempts < suspects.ATTEMPTS_MIN


class Prefetch:
    """One stream's count. Each job that ends early raises it, and each late one lowers
    it. With a ``count_max`` of 0, the stream is never prefetched."""

    def __init__(
        self, count_max: int, max_attempts_of: Callable[[str], int | None]
    ) -> None:
        self._count_max = count_max
        # It is called with a task's name, and returns None for an unknown task.
        self._max_attempts_of = max_attempts_of
        self._credit = 0.0
        self._is_allowed = False  # The last poll has found a backlog and no limit.
        self.has_backlog = False
        self._limited_until = 0.0

    @property
    def count(self) -> int:
        return max(int(self._credit), 0) if self._is_allowed else 0

    @property
    def needs_limits(self) -> bool:
        """Whether the next poll must also read the group's limits."""
        is_wanted = self.has_backlog and self._credit >= 1
        return is_wanted and time.monotonic() >= self._limited_until

    def note_poll(
        self, jobs: list[Delivery], count: int, waiting: int, *, is_limited: bool | None
    ) -> None:
        """Decide whether these jobs may wait, and whether the next poll prefetches.

        The poll has asked for ``count`` jobs, and with these the worker has ``waiting``
        beyond its slots. ``is_limited`` is None if the poll has not read the limits.
        """
        if len(jobs) < count:
            self._note_shortage(waiting)
        if is_limited:
            self._limited_until = time.monotonic() + _LIMITED_S
        # Without a backlog, another worker may be waiting for the stream's next jobs.
        self.has_backlog = len(jobs) == count or (bool(jobs) and waiting > 0)
        self._is_allowed = self.has_backlog and is_limited is False

        for job in jobs:
            max_attempts = self._max_attempts_of(job.task)
            if max_attempts is None:
                self._credit = min(self._credit, -_SMALL_PENALTY)
            elif _must_not_wait(job, max_attempts):
                self.back_off()

    def _note_shortage(self, waiting: int) -> None:
        """Note that the stream had only so many jobs beyond the slots.

        With few ordering keys it never has more, and further polls would be in vain.
        """
        is_in_vain = self.count > 0 and waiting <= 0
        credit_max = -_SMALL_PENALTY if is_in_vain else max(waiting, 0)
        self._credit = min(self._credit, credit_max)

    def note_end(self, held_s: float) -> None:
        credit = self._credit + 1 - held_s / SHORT_S
        self._credit = min(max(credit, -_PENALTY), self._count_max)

    def back_off(self) -> None:
        self._credit = -_PENALTY


def _must_not_wait(job: Delivery, max_attempts: int) -> bool:
    """Tell whether a lost attempt could make the job a dead letter or a suspect."""
    if are_few(max_attempts):
        return True
    if job.attempt == 1 and not job.prior_reason:  # The fast path.
        return False
    is_last_attempt = 0 < max_attempts <= job.attempt
    return is_last_attempt or bool(job.lost_ms) or suspects.is_suspect(job)
