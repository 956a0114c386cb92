"""Let a worker run one suspect at a time: see ``execution/suspects.py``."""

from __future__ import annotations

import time

from felixresp.tasks.execution import Delivery, suspects

_HELD_S = suspects.EARLY_MS / 1000


class SuspectSlot:
    """Holds the one suspect that may run, until it ends or has run too long for a death
    of the worker to count against it.

    So no two jobs are blamed for one death, and a long job does not hold up the rest.
    """

    def __init__(self) -> None:
        self._job: Delivery | None = None
        self._until = 0.0

    def admits(self, job: Delivery) -> bool:
        """Return whether a process may have the job now. A suspect takes the slot."""
        if not suspects.is_suspect(job):
            return True
        if job.lost_ms:
            # This suspect does not run: the process only settles its lost attempt.
            return True
        now = time.monotonic()
        if self._job is not None and now < self._until:
            return False
        self._job, self._until = job, now + _HELD_S
        return True

    def release(self, job: Delivery) -> None:
        if job is self._job:
            self._job = None
