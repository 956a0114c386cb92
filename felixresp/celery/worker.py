"""Make Celery's worker keep a task until it has ended, and say why one failed."""

from __future__ import annotations

import logging
from contextlib import suppress
from functools import cache
from typing import Any

from billiard.einfo import ExceptionInfo, ExceptionWithTraceback
from celery import Celery
from celery.exceptions import Reject, TimeLimitExceeded
from celery.signals import worker_ready
from kombu.utils.imports import symbol_by_name

from felixresp.celery.pools import patch_pool
from felixresp.celery.shortages import watch_server
from felixresp.worker.failures import Failure, reason_of

_log = logging.getLogger("felixresp.celery")
_DEFAULTS = {
    "task_acks_late": True,
    "task_reject_on_worker_lost": True,
    # 5.7 splits it in two, which fall back to it. Setting those would override an
    # application or a task that still uses this name.
    "task_acks_on_failure_or_timeout": False,
}


def configure(app: Celery) -> None:
    """Acknowledge a task after it has run, run it again if its process dies, and keep
    it as a dead letter if it fails. What the application sets itself has precedence.

    Raises RuntimeError if the application's tasks have read their settings already.
    """
    if app.finalized:
        msg = "call felixresp.celery.configure(app) right after app = Celery(...)"
        raise RuntimeError(msg)
    app.on_after_configure.connect(_add_defaults)
    if app.configured:
        _add_defaults(app)


def _add_defaults(sender: Celery, **_: object) -> None:
    """Just before Celery's own: app.add_defaults() would override a config module."""
    sender.conf.maps.insert(-1, _DEFAULTS)
    sender.conf.defaults.insert(-1, _DEFAULTS)


def prepare_worker(sender: Any, **_: object) -> None:
    """For the signal worker_init. A task may have any base and Request of its own."""
    with sender.app.connection_for_read() as connection:
        if connection.transport.driver_name != "felixresp":
            return
    worker_ready.connect(patch_pool)
    worker_ready.connect(watch_server)
    tasks = sender.app.tasks
    for task in tasks.values():
        task.Request = _explaining(symbol_by_name(task.Request))
    early = [name for name in sorted(tasks) if not tasks[name].acks_late]
    if early := [name for name in early if not name.startswith("celery.")]:
        _log.warning(
            "%s of the tasks, such as %s, are acknowledged before they run, so a killed"
            " worker loses them: call felixresp.celery.configure(app), and do not turn"
            " acks_late off",
            len(early),
            early[0],
        )


@cache
def _explaining(base: Any) -> Any:
    if getattr(base, "explains", False):
        return base

    class Request(base):
        """Leaves the failure on the message, for its nack."""

        explains = True
        _timed_out = False

        def __init_subclass__(cls) -> None:
            """Celery's subclass has its own on_success. Threads and greenlets pass it
            a task's BaseException, such as SystemExit, and it then settles nothing."""
            on_success = cls.on_success

            def on_end(self: Request, outcome: Any, **kwargs: Any) -> Any:
                if isinstance(outcome, ExceptionInfo):
                    return self.on_failure(outcome)
                return on_success(self, outcome, **kwargs)

            cls.on_success = on_end

        def on_timeout(self, soft: bool, timeout: float) -> Any:
            if not soft:
                self._explain(TimeLimitExceeded(timeout), "")
            return self._settling(super().on_timeout, soft, timeout)

        def on_failure(self, exc_info: Any, *args: Any, **kwargs: Any) -> Any:
            error = exc_info.exception
            if isinstance(error, ExceptionWithTraceback):
                error = error.exc
            if not (isinstance(error, Reject) and error.requeue):
                self._explain(error, exc_info.traceback)
            return self._settling(super().on_failure, exc_info, *args, **kwargs)

        def _settling(self, handler: Any, /, *args: Any, **kwargs: Any) -> Any:
            """Celery tells the backend first. If that fails, the task would keep its
            claim and its slot for as long as the worker is connected."""
            try:
                return handler(*args, **kwargs)
            except Exception:
                self.reject()
                raise

        def _explain(self, error: BaseException, traceback: str) -> None:
            self._timed_out |= isinstance(error, TimeLimitExceeded)
            self.message.failure = reason_of(Failure(error).summary, traceback or "")

        def cancel(self, pool: Any, *args: Any, **kwargs: Any) -> None:
            if pool.is_green:  # It would report the killed task as a success.
                self.acknowledged = True
            with suppress(NotImplementedError):  # threads and solo: the task goes on.
                super().cancel(pool, *args, **kwargs)

        def reject(self, requeue: bool = False) -> Any:
            # Celery would run it again, though it has told the backend that it failed.
            return super().reject(requeue=requeue and not self._timed_out)

    return Request
