"""Have a task that ends during an outage wait for the server.

Celery would fail it, because it cannot store the result, or enqueue a retry or the next
link of a chain. Only for workers: a web request should not wait that long.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import cached_property
from inspect import getattr_static
from typing import Any
from uuid import uuid4

import redis
from kombu.exceptions import OperationalError

from felixresp.celery.defaults import add_defaults
from felixresp.celery.entries import RESEND_ID
from felixresp.worker.client import is_full

_WAIT_MAX_S = 60
_RETRY_S = 1
_UNAVAILABLE = OperationalError, redis.ConnectionError, redis.TimeoutError
_BACKEND_DEFAULTS = {
    "result_backend_always_retry": True,
    "result_backend_max_sleep_between_retries_ms": 4000,  # With jitter, 2 s on average.
    "result_backend_max_retries": 40,
}


def wait_out_outages(app: Any) -> None:
    """Make the app's result backend and its publishes retry during an outage."""
    # An application that retries already keeps its own limits.
    if not app.conf.result_backend_always_retry:
        add_defaults(app, _BACKEND_DEFAULTS)

    amqp = app.amqp
    retries = app.conf.task_publish_retry
    if isinstance(getattr_static(amqp, "send_task_message"), cached_property):
        # Wrap the sender only when Celery creates it. In Celery 5.6, creating it now
        # would add the default queue to those that the starting worker consumes.
        create = amqp._create_task_sender
        amqp._create_task_sender = lambda: _with_retries(create(), retries)
    else:
        amqp.send_task_message = _with_retries(amqp.send_task_message, retries)


def _with_retries(send: Callable[..., Any], retries: bool) -> Callable[..., Any]:
    """Wrap Celery's ``send_task_message``, so that it retries for up to a minute."""

    def send_with_retries(producer: Any, *args: Any, **options: Any) -> Any:
        connection = producer.connection
        is_ours = connection.transport.driver_name == "felixresp"
        if not (is_ours and options.get("retry", retries)):
            return send(producer, *args, **options)

        # All tries share one ID, so that the server adds the task only once.
        options[RESEND_ID] = uuid4().hex
        deadline = time.monotonic() + _WAIT_MAX_S
        while True:
            try:
                return send(producer, *args, **options)
            except _UNAVAILABLE as error:
                if is_full(error.__cause__ or error) or time.monotonic() > deadline:
                    raise
            time.sleep(_RETRY_S)
            connection.collect()  # Only a new channel tries the other URLs.
            producer.revive(connection)

    return send_with_retries
