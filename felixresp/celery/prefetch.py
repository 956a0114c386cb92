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
# With the tasks that wait for a rate limit, a worker holds at most this many for each
# slot, as with Celery's default multiplier.
_TASKS_PER_SLOT_MAX = 4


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


class RateLimitedTasks:
    """Raises the prefetch count for the tasks that wait for their ``rate_limit``.

    They have no slot, so they must not keep other tasks from the free ones.
    """

    def __init__(self, consumer: Any) -> None:
        self._consumer = consumer
        self._added_count = 0
        self._schedule = consumer._schedule_bucket_request
        consumer._schedule_bucket_request = self._schedule_and_count

    def attach(self) -> None:
        """Begin again, since each connection has a new count."""
        self._added_count = 0

    def _schedule_and_count(self, bucket: Any) -> None:
        """Celery calls this when a task joins a bucket, and when one may leave it."""
        self._schedule(bucket)

        consumer = self._consumer
        buckets = filter(None, consumer.task_buckets.values())
        waiting = sum(len(one.contents) for one in buckets)
        slots = consumer.controller.max_concurrency or consumer.controller.concurrency
        spare = max(_TASKS_PER_SLOT_MAX - consumer.prefetch_multiplier, 0)
        count = min(waiting, spare * slots)

        if count > self._added_count:
            consumer.qos.increment_eventually(count - self._added_count)
        elif count < self._added_count:
            consumer.qos.decrement_eventually(self._added_count - count)
        self._added_count = count
