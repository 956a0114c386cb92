"""Keep jobs that are told to wait from starving the rest of their queue.

A job whose delay is over goes before new ones, so enough jobs that keep raising
``Retry(counts=False)`` would take every slot.
"""

from __future__ import annotations

import math
import time

from felixresp.tasks.execution import Delivery, Settlement
from felixresp.tasks.worker.options import log

# With this weight, jobs that are told to wait again and again leave an eighth of the
# running time to the other jobs.
_OTHERS_WEIGHT = 7
_FIRST_STEP_S = 0.05
_DELAY_MAX_S = 300.0
_LOG_FROM_S = 1.0
_LOG_S = 60.0


class MinimumDelays:
    """For each stream, the shortest delay of a job that is told to wait.

    It grows with the running time of jobs that are told to wait again, and shrinks with
    that of all others. A poll that leaves a slot free resets it.
    """

    def __init__(self, slots: int) -> None:
        self._slots = slots
        self.by_stream: dict[str, float] = {}  # Only delays above 0 are kept.
        # For each stream, the highest entry ID that was told to wait.
        self._newest: dict[str, list[int]] = {}
        self._logged_at = -math.inf

    def note_run(self, job: Delivery, settlement: Settlement, held_s: float) -> None:
        """Count a run, and lengthen its delay if it was told to wait too briefly."""
        is_repeat = settlement.suspends and self._has_waited(job)
        change_s = held_s if is_repeat else -_OTHERS_WEIGHT * held_s
        before_s = self.by_stream.pop(job.stream, 0)
        # The delay at most doubles with each run. Otherwise a single long job would get
        # a long delay, and leave its slot idle.
        least_s = before_s + min(change_s / self._slots, max(before_s, _FIRST_STEP_S))
        if least_s <= 0:
            return

        least_s = self.by_stream[job.stream] = min(least_s, _DELAY_MAX_S)
        if settlement.suspends and least_s > (settlement.delay_s or 0):
            settlement.delay_s = least_s
            self._log(job.stream, least_s)

    def reset(self, stream: str) -> None:
        self.by_stream.pop(stream, None)

    def _has_waited(self, job: Delivery) -> bool:
        """Tell whether the job is a redelivery: a new job has a higher ID than all that
        have waited. The count of attempts does not show it, since a wait uses none."""
        entry_id = [int(part) for part in job.entry_id.split("-")]
        if entry_id <= self._newest.get(job.stream, []):
            return True
        self._newest[job.stream] = entry_id
        return False

    def _log(self, stream: str, delay_s: float) -> None:
        now = time.monotonic()
        if delay_s >= _LOG_FROM_S and now >= self._logged_at + _LOG_S:
            self._logged_at = now
            log.warning(
                "jobs that are told to wait take nearly all slots of %s, and now wait"
                " longer than they ask: give their task a queue or a rate of its own",
                stream,
            )
