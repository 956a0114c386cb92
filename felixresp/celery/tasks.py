"""Fit the application's tasks to felixresp://, also those that it registers late."""

from __future__ import annotations

from typing import Any

from kombu.utils.imports import symbol_by_name

from felixresp.celery.request import request_class


def fit_tasks(consumer: Any) -> None:
    """Fit the tasks each time Celery reads them: when it connects, and at a reload."""
    update_strategies = consumer.update_strategies
    # These tasks, by name, had no value for reject_on_worker_lost.
    undecided: set[str] = set()

    def fit_and_update() -> None:
        connection = consumer.connection
        is_ours = bool(connection) and connection.transport.driver_name == "felixresp"
        # A task does not see a setting that was changed after the task was bound.
        is_refused = consumer.app.conf.task_reject_on_worker_lost is False

        for name, task in consumer.app.tasks.items():
            task.Request = request_class(symbol_by_name(task.Request))
            if task.reject_on_worker_lost is None:
                undecided.add(name)
            # Celery's default deletes a task whose process has died, since it could
            # loop. Our server limits its attempts, but a list of URLs may name others.
            if name in undecided:
                task.reject_on_worker_lost = is_ours and not is_refused

        update_strategies()

    consumer.update_strategies = fit_and_update
