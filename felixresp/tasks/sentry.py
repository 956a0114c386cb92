"""Report failed jobs to Sentry, with their task, ID and attempt."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

from felixresp.system.extras import install_hint

try:
    import sentry_sdk
    from sentry_sdk.integrations.logging import ignore_logger_for_events
    from sentry_sdk.scope import use_isolation_scope, use_scope
except ModuleNotFoundError as error:
    _MSG = f"this needs the Sentry SDK: {install_hint('sentry')}"
    raise ImportError(_MSG) from error

from felixresp.tasks.errors import Retry, TaskTimeout, WorkerLost
from felixresp.tasks.message import Message, current_job

if TYPE_CHECKING:
    from felixresp.tasks.app import App

_FLUSH_S = 2.0
_scopes: ContextVar[tuple[sentry_sdk.Scope, sentry_sdk.Scope]] = ContextVar(__name__)


def instrument(app: App, *, every_attempt: bool = False) -> None:
    """Report each dead letter to Sentry, also after a timeout or a crash.

    An event has the tags ``task``, ``queue``, ``job_id``, ``attempt`` and
    ``will_retry``. Its transaction is the task's name, unless the job sets another.
    Tags and breadcrumbs that a job sets stay with that job. Call this once in the app's
    module, beside ``sentry_sdk.init()``.

    Args:
        app: The application whose failures to report.
        every_attempt: Also report the failures that are retried, except
            ``raise Retry``.

    Examples:
        ```python
        from felixresp.tasks.sentry import instrument

        instrument(app, every_attempt=True)
        ```
    """
    # Otherwise the log line of a dead letter would be a second event.
    for name in "felixresp.tasks", *app.other_loggers:
        ignore_logger_for_events(name)

    @contextmanager
    def isolate(message: Message) -> Iterator[None]:
        with sentry_sdk.isolation_scope() as scope, sentry_sdk.new_scope() as current:
            scope.clear_breadcrumbs()
            _describe(scope, message)
            _name_after_task(scope, current, message.task)
            _scopes.set((scope, current))
            yield

    # This hook goes first, so that what other hooks set belongs to the job's scope too.
    app.run_hooks.insert(0, isolate)

    @app.on_failure
    def report(message: Message, error: BaseException, will_retry: bool) -> None:
        if will_retry and (not every_attempt or isinstance(error, Retry)):
            return
        if not _scopes.get(None):  # The job has not started.
            with isolate(message):
                pass

        scope, current = _scopes.get()
        scope.set_tag("will_retry", will_retry)
        # Group the events by task too, since a crash has no stack trace to group them
        # by.
        scope.fingerprint = ["{{ default }}", message.task]
        with use_isolation_scope(scope), use_scope(current):
            sentry_sdk.capture_exception(error)
            # Send the event now, since this process's next job may well kill it too.
            if _is_killed(error):
                sentry_sdk.flush(_FLUSH_S)


def _is_killed(error: BaseException) -> bool:
    return isinstance(error, WorkerLost | TaskTimeout) and not error.__traceback__


def _describe(scope: sentry_sdk.Scope, message: Message) -> None:
    scope.set_tag("task", message.task)
    scope.set_tag("queue", message.queue)
    scope.set_tag("job_id", message.id)
    scope.set_tag("attempt", current_job().attempt)


def _name_after_task(
    scope: sentry_sdk.Scope, current: sentry_sdk.Scope, task: str
) -> None:
    """Make the task's name the default transaction of a job's events.

    The SDK has no public way to clear an inherited name, which may be a query's. An SDK
    without these attributes only loses the name.
    """
    with suppress(AttributeError, TypeError):
        scope._transaction, scope._transaction_info = task, {}
        # Clear the current scope's name, which would override the one just set.
        current._transaction, current._transaction_info = None, {}
        current.__class__ = _JobScope


class _JobScope(sentry_sdk.Scope):
    """A scope that keeps its name when an integration starts a span.

    In the SDK, each span without a parent renames the scope, even that of a query or a
    request, and even with tracing off.
    """

    __slots__ = ()

    def start_span(self, *args: Any, **kwargs: Any) -> Any:
        attributes = args[1] if len(args) > 1 else kwargs.get("attributes")
        name = self._transaction, dict(self._transaction_info)
        span = super().start_span(*args, **kwargs)
        if (attributes or {}).get("sentry.origin", "manual") != "manual":
            self._transaction, self._transaction_info = name
        return span
