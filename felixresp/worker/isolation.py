"""Run a last attempt beside no other job, if the attempt before it got no nack.

Any of the jobs that ran then may have killed the worker, and together they would all
become dead letters. So the worker pauses: it takes no jobs, for any of its handlers.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Sequence
from typing import Protocol

from felixresp.worker.consumer import POLL_GRACE_S, Entry

PAUSE_MAX_S = 120.0  # After this, last attempts run like other jobs.
_SAME_PAUSE_S = 1.0  # A last attempt that follows another so soon shares its pause.
_CHECK_S = 0.02


class JobSource(Protocol):
    @property
    def has_requests(self) -> bool:
        """Whether a poll, an ack or a nack is under way."""

    @property
    def is_stopping(self) -> bool: ...

    def used_slots(self) -> int: ...

    def wake(self) -> None: ...


def is_marked(entry: Entry) -> bool:
    """Tell whether the server has asked that the job run alone."""
    _id, _fields, claim = entry
    return "isolate" in claim[::2]


class Isolation:
    """The pauses of one worker."""

    def __init__(self) -> None:
        self.sources: Sequence[JobSource] = ()
        self._last_attempts = 0  # How many last attempts are waiting or running.
        self._last_ended_at = -math.inf
        self._pause_until = 0.0
        # Set during a pause, and ends that pause when its time is up.
        self._pause_timer: asyncio.TimerHandle | None = None

    def limit(self, free_slots: int) -> int:
        """Return how many jobs the next poll may take."""
        if self._pause_timer is not None:
            return 0
        # Right after a last attempt, take one job at a time: more last attempts are
        # likely, and all but one would be given back.
        return min(free_slots, 1) if self._has_just_ended() else free_slots

    def begin(self) -> bool:
        """Note a last attempt, and return whether the worker pauses for it."""
        now = time.monotonic()
        if not (self._last_attempts or self._has_just_ended()):
            self._pause_until = now + PAUSE_MAX_S
        self._last_attempts += 1
        if now < self._pause_until:
            loop = asyncio.get_running_loop()
            self._pause_timer = loop.call_later(self._pause_until - now, self._resume)
        return self._pause_timer is not None

    def end(self) -> None:
        self._last_attempts -= 1
        self._last_ended_at = time.monotonic()
        self._resume()

    async def wait_until_alone(self) -> None:
        """Wait for the other jobs, until the pause ends or the worker stops.

        Also wait for polls and acks under way: their jobs would lose an attempt if the
        worker crashed. Only that wait has a short limit, because their shard may be
        down.
        """
        sources, polls_end_at = self.sources, time.monotonic() + POLL_GRACE_S
        while self._pause_timer is not None and not any(s.is_stopping for s in sources):
            is_busy = sum(source.used_slots() for source in sources) > 1
            is_polling = any(source.has_requests for source in sources)
            if not (is_busy or (is_polling and time.monotonic() < polls_end_at)):
                return
            await asyncio.sleep(_CHECK_S)

    def _has_just_ended(self) -> bool:
        return time.monotonic() < self._last_ended_at + _SAME_PAUSE_S

    def _resume(self) -> None:
        if self._pause_timer is not None:
            self._pause_timer.cancel()
            self._pause_timer = None
            for source in self.sources:
                source.wake()
