"""Keep the steps of a ``finally`` or a ``with`` from running before the work has ended.

While a failure that may be retried passes through such a cleanup, each step there
raises that exception again. If the failure turns out to be final, it is stored, and the
task runs again for its cleanup.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from types import TracebackType
from typing import NoReturn

from felixresp.tasks.errors import ChildFailed
from felixresp.tasks.steps.failures.clauses import Clause, cut_traceback
from felixresp.tasks.steps.failures.tracker import (
    Caught,
    FailureTracker,
    StepFailure,
    can_be_stored,
)


@dataclass(slots=True)
class _Waiting:
    """The cleanups that wait for one failure."""

    failure: StepFailure
    steps: set[str] = field(default_factory=set)
    clauses: set[Clause] = field(default_factory=set)
    # The steps whose functions have these cleanups. They must run again, so nothing may
    # be stored for them.
    outer_steps: set[str] = field(default_factory=set)


class RepeatedCleanup(BaseException):
    """Leaves a retry decorator that would call a waiting step again and again."""

    def __init__(self, error: BaseException) -> None:
        self.error = error


class Cleanups:
    """The cleanups that one run has skipped."""

    def __init__(
        self, tracker: FailureTracker, is_retried: Callable[[BaseException], bool]
    ) -> None:
        self._tracker = tracker
        self._is_retried = is_retried  # Whether ``failed_steps="retry"`` applies.
        self._waiting: dict[str, _Waiting] = {}  # By the failed step.
        # The outer steps of all waiting cleanups. Without this set, each step's end
        # would search every waiting failure.
        self._outer_steps: set[str] = set()
        # The exceptions that were raised again, each with its traceback before that.
        self._tracebacks: list[tuple[BaseException, TracebackType]] = []

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def skip(self, step: str, stack: list[Caught], outer_steps: list[str]) -> None:
        """If the step is in a cleanup that must wait, raise the passing exception."""
        # An ``except`` within a cleanup handles its failure, as in a contextmanager,
        # unless it has only caught what this method has raised.
        handled: set[StepFailure] = set()
        for caught in stack:
            if not caught.clause.is_cleanup:
                handled.update(self._tracker.causes_of(caught.error))
            elif passing := [
                failure
                for failure in filter(self._may_be_retried, self._tracker.seen(caught))
                # A failed step that encloses this one has been called again.
                if failure.step not in outer_steps
                if failure not in handled or caught.clause in self.clauses_of(failure)
            ]:
                is_repeated = self._note(step, caught.clause, passing, outer_steps)
                self._raise_again(caught.error, is_repeated=is_repeated)

    def _raise_again(self, error: BaseException, *, is_repeated: bool) -> NoReturn:
        self.restore_tracebacks()
        if is_repeated:
            raise RepeatedCleanup(error)
        if error.__traceback__:
            self._tracebacks.append((error, error.__traceback__))
        raise error

    def restore_tracebacks(self) -> None:
        """Remove the skipped steps from the tracebacks, since they have not failed."""
        tracebacks, self._tracebacks = self._tracebacks, []
        for error, earlier in tracebacks:
            cut_traceback(error, earlier)

    def _may_be_retried(self, failure: StepFailure) -> bool:
        error = failure.error
        # In nested steps, one stored failure makes the exception final.
        is_stored = any(one.is_stored for one in self._tracker.raised_as(error))
        if is_stored or isinstance(error, ChildFailed) or not can_be_stored(error):
            return False
        return self._tracker.is_unhandled(failure) or self._is_retried(error)

    def _note(
        self, step: str, clause: Clause, failures: list[StepFailure], outer: list[str]
    ) -> bool:
        """Note that the step waits, and tell whether it did so before."""
        self._outer_steps.update(outer)
        is_repeated = True
        for failure in failures:
            waiting = self._waiting.setdefault(failure.step, _Waiting(failure))
            is_repeated &= step in waiting.steps
            waiting.steps.add(step)
            waiting.clauses.add(clause)
            waiting.outer_steps.update(outer)
        return is_repeated

    def forget(self, failed_step: str) -> None:
        """Note that a failed step is called again in this run."""
        self._waiting.pop(failed_step, None)

    def clauses_of(self, failure: StepFailure) -> set[Clause]:
        """Return the cleanups that wait for this failure."""
        waiting = self._waiting.get(failure.step)
        return waiting.clauses if waiting else set()

    def failures(self, within: str = "") -> list[StepFailure]:
        """Return the failures that the cleanups wait for, or those within a step."""
        if within and within not in self._outer_steps:
            return []
        return [
            waiting.failure
            for waiting in list(self._waiting.values())
            if not within or within in waiting.outer_steps
        ]
