"""Workarounds for Celery's pools, where they would lose or delay a task's ack."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import Any

from celery.concurrency import prefork, thread


def patch_pool(sender: Any, **_: object) -> None:
    """For the signal worker_ready."""
    pool, hub = sender.pool, sender.hub
    if hub is None:
        return
    if isinstance(pool, prefork.TaskPool):
        _keep_running_tasks(pool)
    elif isinstance(pool, thread.TaskPool) and not hasattr(hub, "_waker"):
        _wake_for_acks(hub)


def _keep_running_tasks(pool: Any) -> None:
    """At a shutdown or a reconnect, the pool forgets tasks that it has sent to its
    processes. They would run without an ack, and delay the exit by 30 seconds."""
    flush, jobs = pool.flush, pool._pool._cache

    def flush_unsent() -> None:
        before = dict(jobs)
        flush()
        for number, job in before.items():
            if job._write_to and job._write_to._is_alive() and not job.ready():
                jobs[number] = job

    pool.flush = flush_unsent


def _wake_for_acks(hub: Any) -> None:
    """In kombu 5.6 a thread's ack does not wake the event loop, so a worker at its
    prefetch limit would idle for up to 10 seconds."""
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    call_soon = hub.call_soon

    def call_and_wake(*args: Any) -> Any:
        promise = call_soon(*args)
        with suppress(BlockingIOError):
            os.write(writer, b".")
        return promise

    def listen() -> None:
        if reader not in hub.readers:  # A reconnect removes all readers.
            hub.add_reader(reader, os.read, reader, 4096)

    hub.call_soon = call_and_wake
    hub.on_tick.add(listen)
