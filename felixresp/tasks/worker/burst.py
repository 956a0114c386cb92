"""``--burst``: tell when the worker has run out of jobs."""

from __future__ import annotations

import math
import time
from collections.abc import Iterable
from typing import Any

from felixresp.tasks.worker.options import log
from felixresp.worker import CLAIM_MS, RENEW_S
from felixresp.worker.consumer import is_consumer_name

EMPTY_S = 5.0
_SOON_MS = 2 * CLAIM_MS  # A burst does not wait for claims that last longer than this.
# A live worker renews a claim before only this much of it is left.
_UNRENEWED_MS = CLAIM_MS - (RENEW_S + 2) * 1000


class Burst:
    """Decides when a burst ends: once every stream and the outbox have been found empty
    twice, EMPTY_S apart, with no activity in between."""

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
        """Keep the burst going for a job that asked for a short delay, but got a longer
        one to prevent starvation."""
        if asked_s < EMPTY_S:
            self.note_activity(given_s)

    def has_ended(self, streams: Iterable[str], outbox_at: float | None) -> bool:
        """Tell whether the burst is over. Call this periodically.

        ``outbox_at`` is when the outbox was last empty, or None if there is no outbox.
        """
        times = [self._empty_at.get(stream, -math.inf) for stream in streams]
        if outbox_at is not None:
            times.append(outbox_at)
        empty_at = min(times, default=-math.inf)

        if self._empty_since is None:
            if empty_at > self._active_at:
                self._empty_since = max(times)
            return False
        return empty_at - self._empty_since >= EMPTY_S


class ClaimHolders:
    """Tells whether the workers that hold a stream's claims are dead or alive."""

    def __init__(self, stream: str) -> None:
        self.any_dead = False  # A dead worker's jobs are about to return.
        self.awaits_heartbeat = False  # A busy worker has not renewed its claim yet.

        self._stream = stream
        self._first_deadlines: dict[tuple[str, bool], int] = {}

    def update(self, workers: list[dict[str, Any]]) -> None:
        """Call this periodically, with the rows of XGROUP WORKERS."""
        deadlines = {_name_and_state(one): one["until"] for one in workers}
        self._first_deadlines = {
            worker: self._first_deadlines.get(worker, deadline)
            for worker, deadline in deadlines.items()
        }

        # This worker has just polled, so the latest poll shows the server's clock.
        now_ms = max((worker["last-poll"] for worker in workers), default=0)
        holders = [one for one in workers if 0 < one["until"] <= now_ms + _SOON_MS]

        dead = [one["name"] for one in holders if self._seems_dead(one, now_ms)]
        if dead and not self.any_dead:
            text = "the burst waits for the claims of worker %r in %s to expire"
            log.info(text, dead[0][:100], self._stream)
        self.any_dead = bool(dead)

        self.awaits_heartbeat = any(
            _sends_heartbeats(one) and not self._has_renewed(one) for one in holders
        )

    def _seems_dead(self, holder: dict[str, Any], now_ms: int) -> bool:
        # A lost machine closes no connection, but its heartbeats stop.
        if _sends_heartbeats(holder) and holder["until"] < now_ms + _UNRENEWED_MS:
            return True

        # After an outage, a busy worker counts as disconnected until it polls again.
        # So only one that has not renewed its claim since is taken for dead.
        return not holder["connected"] and not self._has_renewed(holder)

    def _has_renewed(self, holder: dict[str, Any]) -> bool:
        """Tell whether the claim has a later deadline than when it was first seen.

        The comparison starts anew when the worker connects or disconnects.
        """
        return bool(holder["until"] > self._first_deadlines[_name_and_state(holder)])


def _name_and_state(worker: dict[str, Any]) -> tuple[str, bool]:
    return worker["name"], bool(worker["connected"])


def _sends_heartbeats(worker: dict[str, Any]) -> bool:
    """Only felixresp's workers are known to send heartbeats. Their names show it."""
    return is_consumer_name(worker["name"])
