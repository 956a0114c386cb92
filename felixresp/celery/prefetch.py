"""Keep Celery's prefetch count at the multiplier for each slot of the pool.

With a multiplier of 1, a higher count lets a task wait behind a long one, and a lower
count leaves a slot idle.
"""

from __future__ import annotations

import time
from typing import Any

from celery.concurrency import solo
from celery.signals import task_received

# A task counts as due if its eta is this near, since the server's clock may be ahead.
_CLOCK_SKEW_MAX_S = 1.0


class PrefetchCount:
    """Keeps a task that is due already from raising the prefetch count.

    Celery raises the count for each task with an eta, until its timer starts the task.
    The server delivers such a task only when it is due, so the poll that is sent
    meanwhile would claim a task for which no slot is free.
    """

    def __init__(self, consumer: Any) -> None:
        # Celery multiplies by the number of CPUs, although the solo pool has one slot.
        if isinstance(consumer.pool, solo.TaskPool):
            consumer.initial_prefetch_count = consumer.prefetch_multiplier

        self._is_received_task_due = False
        self._skipped_increments = 0
        task_received.connect(self._on_task_received, sender=consumer)

    def attach(self, qos: Any) -> None:
        """Intercept the changes of the count, which is new for each connection."""
        self._is_received_task_due = False
        self._skipped_increments = 0
        self._increment_count = qos.increment_eventually
        self._decrement_count = qos.decrement_eventually
        qos.increment_eventually = self._increment
        qos.decrement_eventually = self._decrement

    def _on_task_received(self, request: Any, **_: object) -> None:
        """Note whether the increment that follows this signal is for a due task."""
        self._is_received_task_due = (
            request.eta is not None
            and request.eta.timestamp() < time.time() + _CLOCK_SKEW_MAX_S
        )

    def _increment(self, n: int = 1) -> Any:
        skipped = min(n, int(self._is_received_task_due))
        self._is_received_task_due = False
        self._skipped_increments += skipped
        return self._increment_count(n - skipped)

    def _decrement(self, n: int = 1) -> Any:
        skipped = min(n, self._skipped_increments)
        self._skipped_increments -= skipped
        return self._decrement_count(n - skipped)
