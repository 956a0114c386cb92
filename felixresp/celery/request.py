"""Celery's Request: start a task only with its claim, and tell both the server and
Celery how it ended."""

from __future__ import annotations

from contextlib import suppress
from functools import cache
from typing import Any
from weakref import ref

from billiard.einfo import ExceptionInfo, ExceptionWithTraceback
from celery.exceptions import Ignore, Reject, Retry, TimeLimitExceeded, WorkerLostError
from celery.signals import task_failure
from celery.worker import request, state

from felixresp.celery.deliveries import Delivery
from felixresp.celery.entries import Claim
from felixresp.celery.pools import (
    abort_of,
    free_slot,
    is_shutting_down,
    is_told_to_stop,
)
from felixresp.worker.failures import Failure, reason_of

# With these lines, a traceback shows that one exception led to another.
_CONTEXT = "During handling of the above exception", "The above exception was the"


@cache
def request_class(base: Any) -> Any:
    """Return a Request class that combines ours with ``base``.

    A task may have a Request of its own, whose methods run inside these.
    """
    if issubclass(base, _Request):
        return base
    return type("Request", (_Request, base), {})


class _Request(request.Request):
    delivery: Delivery | None = None
    # The exception that keeps the task from starting, if it waits inside the pool.
    _abort: type[BaseException] | None = None
    _timed_out = False
    _is_requeued = False

    def __init__(self, message: Any, *args: Any, **kwargs: Any) -> None:
        super().__init__(message, *args, **kwargs)
        self._deliveries: Any = getattr(message.channel, "deliveries", None)
        if self._deliveries and isinstance(message.delivery_tag, Claim):
            self.delivery = self._deliveries.find(message.delivery_tag)
        if self.delivery:
            self.delivery.request = ref(self)

    def __init_subclass__(cls) -> None:
        """Wrap a subclass's ``on_success`` and ``execute_using_pool``.

        Celery's own subclass replaces these two, and does not call super().
        """
        if "on_success" not in vars(cls):
            return
        on_success = cls.on_success
        execute_using_pool = cls.execute_using_pool

        def on_end(self: _Request, outcome: Any, **kwargs: Any) -> Any:
            # The thread and green pools report a task's BaseException, such as
            # SystemExit, as its outcome.
            if isinstance(outcome, ExceptionInfo):
                return self.on_failure(outcome)
            return on_success(self, outcome, **kwargs)

        def execute(self: _Request, pool: Any, **kwargs: Any) -> Any:
            self._abort = abort_of(pool)
            # A task that waits inside the pool is started later, by on_accepted().
            if self._abort or self._start():
                return execute_using_pool(self, pool, **kwargs)
            free_slot(pool)
            return None

        cls.on_success = on_end
        cls.execute_using_pool = execute

    def on_accepted(self, *args: Any, **kwargs: Any) -> Any:
        if not self._abort:
            return super().on_accepted(*args, **kwargs)
        if not self._start():
            raise self._abort
        return self._call_or_reject(super().on_accepted, *args, **kwargs)

    def _start(self) -> bool:
        """Return False, and give the task back, if it must not start."""
        if self.delivery is None or self._deliveries is None:
            return True
        is_wanted = not is_shutting_down(self.message.channel)
        if is_wanted and self._deliveries.start(self.delivery):
            return True
        state.task_ready(self)
        if self._deliveries.withdraw(self.delivery):
            self.reject(requeue=True)
        return False

    def give_back(self) -> None:
        """Return the task to its queue, unless it has started or ended."""
        if not self.acknowledged and self._deliveries.withdraw(self.delivery):
            state.task_ready(self)
            # Send the nack at once, not through the event loop: the next task may block
            # that loop, or kill the worker.
            self.on_reject = self.message.reject_log_error
            self.reject(requeue=True)

    def on_dropped(self) -> None:
        """Mark the task as not started, since the pool will report no end of it."""
        if self.delivery is not None:
            self.delivery.is_started = False

    def on_timeout(self, soft: bool, timeout: float) -> Any:
        if not soft:
            self._note_failure(TimeLimitExceeded(timeout), "")
        return self._call_or_reject(super().on_timeout, soft, timeout)

    def on_failure(self, exc_info: Any, *args: Any, **kwargs: Any) -> Any:
        error = exc_info.exception
        if isinstance(error, ExceptionWithTraceback):
            error = error.exc
        if not _is_failure(error, exc_info.traceback):
            return self._call_or_reject(super().on_failure, exc_info, *args, **kwargs)

        cause = error.exc if isinstance(error, Retry) else None
        self._note_failure(error if cause is None else cause, exc_info.traceback)
        outcome = self._call_or_reject(super().on_failure, exc_info, *args, **kwargs)
        if self._is_requeued and self.delivery and self.delivery.attempt.is_last:
            self._report_failure(error, exc_info)
        return outcome

    def fail_as_lost(self) -> None:
        """Fail a task whose last attempt has ended with its worker."""
        msg = "The worker died or froze in the task's last attempt"
        try:
            raise WorkerLostError(msg)
        except WorkerLostError:
            self.on_failure(ExceptionInfo())
        self.reject()

    def _report_failure(self, error: BaseException, exc_info: Any) -> None:
        """Report the last attempt's failure to the backend, signals and events.

        Celery expects a redelivery, but the server makes it a dead letter.
        """
        # The caller's get() would raise the stored error, which must not be a
        # SystemExit or the like.
        if not isinstance(error, Exception):
            error = WorkerLostError(repr(error))

        task = self.task
        context = self._context
        traceback = exc_info.traceback
        task.backend.mark_as_failure(
            self.id, error, request=context, store_result=self.store_errors
        )

        call = {"task_id": self.id, "args": self.args, "kwargs": self.kwargs}
        task.request_stack.push(context)
        try:
            task_failure.send(
                task, **call, exception=error, traceback=traceback, einfo=exc_info
            )
        finally:
            task.request_stack.pop()

        self.send_event("task-failed", exception=repr(error), traceback=traceback)

    def _call_or_reject(self, handler: Any, /, *args: Any, **kwargs: Any) -> Any:
        """Call one of Celery's handlers, and reject the task if that raises.

        Celery tells the result backend before it acks or rejects. If the backend fails,
        the task would keep its claim and its slot for as long as the worker lives.
        """
        try:
            return handler(*args, **kwargs)
        except Exception:
            state.task_ready(self)
            self.reject()
            raise

    def _note_failure(self, error: BaseException, traceback: str) -> None:
        """Leave the failure on the message, for its ack or nack."""
        if isinstance(error, TimeLimitExceeded):
            self._timed_out = True
        self.message.failure = reason_of(Failure(error).summary, traceback or "")

    def cancel(self, pool: Any, *args: Any, **kwargs: Any) -> None:
        # A green pool would report the killed task as a success, and ack it.
        if pool.is_green:
            self.acknowledged = True
        try:
            # The threads and solo pools cannot cancel a task, so there it goes on.
            with suppress(NotImplementedError):
                super().cancel(pool, *args, **kwargs)
        finally:  # cancel() also tells the result backend, which may fail.
            if self not in state.active_requests:
                self.on_dropped()

    def acknowledge(self) -> Any:
        # During a shutdown, ack at once: the event loop would do so only after the last
        # task.
        if is_told_to_stop():
            self._on_ack = self.message.ack_log_error
        elif self.delivery:
            # An early ack must not wait, or a kill could repeat the task.
            self.delivery.may_share_ack = self.task.acks_late
        return super().acknowledge()

    def reject(self, requeue: bool = False) -> Any:
        if is_told_to_stop():
            self.on_reject = self.message.reject_log_error
        # Celery would requeue a task that has timed out, though it has told the result
        # backend that the task failed.
        if self._timed_out:
            requeue = False
        self._is_requeued = requeue and not self.acknowledged
        return super().reject(requeue=requeue)


def _is_failure(error: BaseException, traceback: str | None) -> bool:
    """Tell whether the task has failed, rather than asked to wait or be ignored."""
    if isinstance(error, Retry):
        # A retry counts as a failure if it was raised while handling an exception. Only
        # the traceback's text shows that, since __context__ does not leave the pool's
        # process.
        is_in_handler = any(line in (traceback or "") for line in _CONTEXT)
        return error.exc is not None or is_in_handler
    if isinstance(error, Reject):
        return not error.requeue
    return not isinstance(error, Ignore)
