"""Keep jobs that are told to wait from starving the rest of their queue.

A job whose delay is over goes before new ones, so enough jobs that keep raising
``Retry(counts=False)`` would take every slot.
"""

from __future__ import annotations

import math
import time

from felixresp.tasks.execution import Settlement
from felixresp.tasks.worker.options import log

_DELAY_MAX_S = 300.0
_LOG_FROM_S = 1.0
_LOG_S = 60.0


class WaitStreaks:
    """Makes a job wait at least as long as its stream's streak has lasted.

    A streak begins when a job is told to wait. It ends when a job of the stream
    succeeds or fails for good, or a poll leaves a slot free.
    """

    def __init__(self) -> None:
        self.began_at: dict[str, float] = {}  # By stream.
        self._logged_at = -math.inf

    def note_settlement(self, stream: str, settlement: Settlement) -> None:
        """Lengthen the delay of a job that was told to wait, if need be."""
        if settlement.suspends:
            now = time.monotonic()
            least_s = min(now - self.began_at.setdefault(stream, now), _DELAY_MAX_S)
            if least_s > (settlement.delay_s or 0):
                settlement.delay_s = least_s
                self._log(stream, least_s, now)
        elif settlement.mode in ("ACK", "FATAL"):
            self.end(stream)

    def end(self, stream: str) -> None:
        self.began_at.pop(stream, None)

    def _log(self, stream: str, delay_s: float, now: float) -> None:
        if delay_s >= _LOG_FROM_S and now >= self._logged_at + _LOG_S:
            self._logged_at = now
            log.warning(
                "jobs that are told to wait take every slot of %s, and now wait longer"
                " than they ask: give their task a queue or a rate of its own",
                stream,
            )
