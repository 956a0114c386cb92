"""Keep tasks apart whose workers have died again and again.

Nobody knows which of the running tasks killed those, and together they would all become
dead letters. So fewer run together in each attempt, and the last one runs alone.
Meanwhile the worker pauses: it fetches nothing, and leaves its other tasks to others.
"""

from __future__ import annotations

import math
import time
from collections import defaultdict, deque
from itertools import filterfalse
from typing import Any

from celery.worker import state

from felixresp.celery.deliveries import Deliveries, Delivery

# The longest pause. After it the worker takes other tasks again, and last attempts are
# only kept apart from one another.
_PAUSE_MAX_S = 120
_SAME_PAUSE_S = 1  # A last attempt that follows another so soon shares its pause.
_CHECK_S = 0.05


class Isolation:
    """Stands between Celery's consumer and its pool."""

    def __init__(self, consumer: Any, deliveries: Deliveries) -> None:
        self._submit = consumer.on_task_request
        self._buckets = consumer.task_buckets  # Celery's rate limits, by task name.
        self._timer = consumer.timer
        self._deliveries = deliveries

        # The keys of both dicts are Attempt.concurrency_max, so 1 stands for last
        # attempts.
        self._waiting: dict[int | None, deque[Any]] = defaultdict(deque)
        self._running: dict[int, list[Delivery]] = defaultdict(list)

        self._pause_until = 0.0
        self._last_attempt_at = -math.inf  # When a last attempt last waited or ran.
        # The timer of the next call of _run_waiting(), if one is set.
        self._check_timer: Any = None
        deliveries.is_paused = self._is_paused

    def submit(self, request: Any) -> None:
        """Pass a task to the pool, or keep it waiting until it may run."""
        delivery = getattr(request, "delivery", None)
        if _is_settled(request):  # The task was nacked on its way here.
            state.task_ready(request)
            return

        limit = delivery.attempt.concurrency_max if delivery else None
        if limit is None and not self._is_paused():
            self._run(request)
            return

        if limit == 1 and not self._has_last_attempts():
            now = time.monotonic()
            if now > self._last_attempt_at + _SAME_PAUSE_S:
                self._pause_until = now + _PAUSE_MAX_S

        self._waiting[limit].append(request)
        if self._check_timer is None:
            self._check_timer = self._timer.call_after(_CHECK_S, self._run_waiting)

    def clear(self) -> None:
        """Forget the waiting tasks, which the worker gives back."""
        for requests in self._waiting.values():
            requests.clear()
        if self._check_timer is not None:
            self._check_timer.cancel()
            self._check_timer = None

    def _is_paused(self) -> bool:
        return time.monotonic() < self._pause_until and self._has_last_attempts()

    def _has_last_attempts(self) -> bool:
        return bool(self._count_running(1) or self._waiting[1])

    def _count_running(self, limit: int) -> int:
        self._running[limit] = [d for d in self._running[limit] if not d.is_settled]
        return len(self._running[limit])

    def _may_run(self, limit: int | None) -> bool:
        if limit is not None and self._count_running(limit) >= limit:
            return False
        if not self._is_paused():
            return True
        is_busy = state.active_requests or self._deliveries.any_submitted
        return limit == 1 and not is_busy

    def _run_waiting(self) -> None:
        """Start the waiting tasks that may run now, and schedule the next check."""
        had_last_attempts = self._has_last_attempts()
        try:
            if self._is_paused():
                self._nack_others()

            for limit, requests in list(self._waiting.items()):
                while requests and self._may_run(limit):
                    request = requests.popleft()
                    if limit is not None:
                        self._running[limit].append(request.delivery)
                    self._run(request)
        finally:
            self._check_timer = None
            if had_last_attempts:
                self._last_attempt_at = time.monotonic()
            if had_last_attempts or any(self._waiting.values()):
                self._check_timer = self._timer.call_after(_CHECK_S, self._run_waiting)

    def _nack_others(self) -> None:
        """Give back all tasks that have not started, but for one last attempt."""
        running, waiting = self._running[1], self._waiting[1]  # Last attempts.
        last_attempt = running[0] if running else waiting[0].delivery
        for request in self._deliveries.unstarted_requests():
            if request.delivery is not last_attempt:
                request.give_back()

        for limit, requests in list(self._waiting.items()):
            self._waiting[limit] = deque(filterfalse(_is_settled, requests))
        # A nacked task that stayed in a rate limit's bucket would use up a token.
        for bucket in filter(None, self._buckets.values()):
            bucket.contents = deque(
                (request, tokens)
                for request, tokens in bucket.contents
                if not _is_settled(request)
            )

    def _run(self, request: Any) -> None:
        if delivery := getattr(request, "delivery", None):
            delivery.is_submitted = True
        self._submit(request)


def _is_settled(request: Any) -> bool:
    delivery: Delivery | None = getattr(request, "delivery", None)
    return delivery is not None and delivery.is_settled
