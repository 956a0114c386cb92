"""``--burst``: tell when the worker has run out of jobs."""

from __future__ import annotations

import math
import time
from collections.abc import Iterable

EMPTY_S = 5.0


class Burst:
    """Ends after two rounds, EMPTY_S apart, in which each stream and the outbox was
    found empty, if nothing has happened in between."""

    def __init__(self) -> None:
        self._empty_at: dict[str, float] = {}  # By stream: its last empty poll.
        self._active_at = -math.inf
        self._empty_since: float | None = None
        self._errors = 0

    def note_poll(self, stream: str, *, is_empty: bool, errors: int) -> None:
        """Note a poll's end. ``errors`` counts the requests that have failed so far,
        since a poll that waits out an outage returns no error."""
        if is_empty and errors == self._errors:
            self._empty_at[stream] = time.monotonic()
        else:
            self._errors = errors
            self.note_activity()

    def note_activity(self, lasts_s: float = 0) -> None:
        self._active_at = max(self._active_at, time.monotonic() + lasts_s)
        self._empty_since = None

    def note_delay(self, asked_s: float, given_s: float) -> None:
        """Stay for a job that would be due in time if it waited only as it asked."""
        if asked_s < EMPTY_S:
            self.note_activity(given_s)

    def has_ended(self, streams: Iterable[str], outbox_at: float | None) -> bool:
        """Call this periodically, with when the outbox was last empty, if any."""
        times = [self._empty_at.get(stream, -math.inf) for stream in streams]
        if outbox_at is not None:
            times.append(outbox_at)
        empty_at = min(times, default=-math.inf)
        if self._empty_since is None:
            if empty_at > self._active_at:
                self._empty_since = max(times)
            return False
        return empty_at - self._empty_since >= EMPTY_S
