"""Workarounds for Celery's pools, where they would delay an ack or a shutdown.

kombu_check.py lists the private names that are needed here.
"""

from __future__ import annotations

import os
from concurrent.futures import CancelledError
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import Any
from weakref import WeakSet

from billiard.einfo import ExceptionInfo
from celery.concurrency import get_implementation, prefork, solo, thread
from celery.signals import worker_shutting_down
from celery.worker import state

from felixresp.celery.kombu_check import check_prefork

_COLD_SHUTDOWN_WAIT_S = 1.0  # The gevent pool's wait for its last acks.

# Celery's consumer of each worker in this process.
_consumers: WeakSet[Any] = WeakSet()


def patch_pool(sender: Any, **_: object) -> None:
    """Apply the workarounds for the worker's pool, on the signal worker_ready."""
    _consumers.add(sender)
    pool = sender.pool
    hub = sender.hub

    if pool.is_green or isinstance(pool, thread.TaskPool | solo.TaskPool):
        _report_escaped_errors(pool)
    if pool.is_green and isinstance(pool, get_implementation("gevent")):
        _limit_cold_shutdown(pool)

    if hub is None:
        return
    if isinstance(pool, prefork.TaskPool):
        if check_prefork(pool):
            _keep_running_tasks(pool)
    elif isinstance(pool, thread.TaskPool):
        # At a shutdown, Celery 5.6 would first run all prefetched tasks.
        pool.executor.shutdown = partial(pool.executor.shutdown, cancel_futures=True)
        if not hasattr(hub, "_waker"):
            _add_wakeup(hub)


def is_told_to_stop() -> bool:
    exit_codes = state.should_stop, state.should_terminate
    return any(code is not None and code is not False for code in exit_codes)


def is_shutting_down(channel: object) -> bool:
    """Tell whether the channel feeds a worker that was told to stop.

    The solo and gevent pools block in the middle of a batch of tasks, where Celery does
    not check for a shutdown.
    """
    if not is_told_to_stop():
        return False
    return any(getattr(c.task_consumer, "channel", None) is channel for c in _consumers)


def abort_of(pool: Any) -> type[BaseException] | None:
    """Return the exception that quietly ends a task which waits inside the pool, or
    None if no tasks wait there."""
    if pool.is_green:
        greenlet_exit: type[BaseException] = import_module("greenlet").GreenletExit
        return greenlet_exit
    return CancelledError if isinstance(pool, thread.TaskPool) else None


def free_slot(pool: Any) -> None:
    """Free the slot of a task that does not start.

    The event loop does so later: doing it at once would recurse into the next task.
    """
    for consumer in _consumers:
        if consumer.pool is pool and consumer.hub and pool.uses_semaphore:
            consumer.hub.call_soon(consumer.controller.semaphore.release)


def _report_escaped_errors(pool: Any) -> None:
    """Make the pool report an exception that escapes Celery's tracer.

    If the backend refuses a task's failure too, these pools report no end at all.
    """
    on_apply = pool.on_apply

    def run(trace: Any, /, *args: Any, **kwargs: Any) -> Any:
        try:
            return trace(*args, **kwargs)
        except Exception:
            return True, ExceptionInfo(), 0  # Celery's form: failed, why, run time.

    def apply(trace: Any, *args: Any, **kwargs: Any) -> Any:
        return on_apply(partial(run, trace), *args, **kwargs)

    pool.on_apply = apply


def _limit_cold_shutdown(pool: Any) -> None:
    """Keep the gevent pool from waiting for ever in Celery's handler of SIGQUIT.

    That handler runs in whichever greenlet the signal interrupts. The greenlet may be
    a task's, or hold a lock that an ack needs, so the wait has a deadline. It may also
    be gevent's event loop, which must not wait at all: that raises an error, which can
    cancel the timer that would wake the worker.
    """
    event_loop = import_module("gevent").get_hub()
    on_stop = pool.on_stop

    def stop() -> None:
        if pool.getcurrent() is event_loop:
            return
        if state.should_terminate:
            pool._pool.join(_COLD_SHUTDOWN_WAIT_S)
        else:
            on_stop()

    pool.on_stop = stop


def _keep_running_tasks(pool: Any) -> None:
    """Make the prefork pool remember its running tasks when it is flushed.

    At a shutdown or a reconnect, the pool forgets tasks that it has sent to its
    processes. They would run without an ack, and delay the exit by 30 seconds.
    """
    flush = pool.flush
    inner = pool._pool

    def flush_unsent() -> None:
        jobs = dict(inner._cache)
        sent = {number: job for number, job in jobs.items() if job._write_to}
        # Finish each partial write, or a process would wait for the rest of a large
        # job.
        for job in sent.values():
            if (writer := job._writer()) in inner._active_writers:
                inner._flush_writer(job._write_to, writer)

        flush()

        # flush() has forgotten the running jobs, so put them back.
        for number, job in sent.items():
            if job._write_to._is_alive() and not job.ready():
                inner._cache[number] = job
                inner._busy_workers.add(job._write_to.inqW_fd)

        # The pool will report no end of the other unfinished jobs, so tell their
        # requests.
        for number, job in jobs.items():
            if not (job.ready() or (number in sent and number in inner._cache)):
                with suppress(AttributeError):  # Not every job is a task.
                    job._accept_callback.__self__.on_dropped()

    pool.flush = flush_unsent


def _add_wakeup(hub: Any) -> None:
    """Make ``call_soon`` and a shutdown wake the event loop.

    In kombu 5.6 neither a thread's ack nor SIGTERM wakes the event loop, so a worker at
    its prefetch limit would idle for up to 10 seconds.
    """
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    call_soon = hub.call_soon

    def wake(**_: object) -> None:
        with suppress(BlockingIOError):
            os.write(writer, b".")

    def call_and_wake(*args: Any) -> Any:
        promise = call_soon(*args)
        wake()
        return promise

    def listen() -> None:
        if reader not in hub.readers:  # A reconnect removes all readers.
            hub.add_reader(reader, os.read, reader, 4096)

    hub.call_soon = call_and_wake
    hub.on_tick.add(listen)
    worker_shutting_down.connect(wake, weak=False)
