"""Run a task's last attempt alone, if workers have died in its earlier ones.

Nobody knows which of the running tasks killed those. Together they would all become
dead letters.
"""

from __future__ import annotations

import time
from collections import deque
from typing import Any

from celery.worker import state

from felixresp.celery.deliveries import Deliveries, Delivery

# Other tasks wait no longer. Then last attempts only keep apart from one another.
_PAUSE_MAX_S = 120
_CHECK_S = 0.05


class Isolation:
    """Stands between Celery's consumer and its pool."""

    def __init__(self, consumer: Any, deliveries: Deliveries) -> None:
        self._submit = consumer.on_task_request
        self._timer = consumer.timer
        self._deliveries = deliveries
        self._last_attempts: deque[Any] = deque()
        self._others: deque[Any] = deque()
        self._isolated: Delivery | None = None
        self._pause_until = 0.0
        self._check: Any = None  # The timer's entry, while there is anything to do.

    def submit(self, request: Any) -> None:
        delivery = getattr(request, "delivery", None)
        if delivery is not None and delivery.attempt.needs_isolation:
            self._last_attempts.append(request)
            if self._check is None:
                self._pause_until = time.monotonic() + _PAUSE_MAX_S
                self._check = self._timer.call_after(_CHECK_S, self._advance)
        elif self._check is not None and time.monotonic() < self._pause_until:
            self._others.append(request)
        else:
            self._run(request)

    def clear(self) -> None:
        """Forget the waiting tasks, which the worker gives back."""
        self._last_attempts.clear()
        self._others.clear()
        if self._check is not None:
            self._check.cancel()
            self._check = None

    def _run(self, request: Any) -> None:
        if delivery := getattr(request, "delivery", None):
            delivery.is_submitted = True
        self._submit(request)

    def _advance(self) -> None:
        try:
            self._run_next()
        finally:
            self._check = None
            if self._isolated or self._last_attempts or self._others:
                self._check = self._timer.call_after(_CHECK_S, self._advance)

    def _run_next(self) -> None:
        is_overdue = time.monotonic() >= self._pause_until
        if self._isolated and self._isolated.is_settled:
            self._isolated = None
        is_idle = not (state.active_requests or self._deliveries.any_submitted)
        if self._last_attempts and not self._isolated and (is_idle or is_overdue):
            request = self._last_attempts.popleft()
            self._isolated = request.delivery
            self._run(request)
        if is_overdue or not (self._isolated or self._last_attempts):
            while self._others:
                self._run(self._others.popleft())
