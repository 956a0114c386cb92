"""Track the exceptions of one run's steps, and decide which the task has handled."""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice

from felixresp.tasks.steps import concurrency
from felixresp.tasks.steps.concurrency import Caller, current_caller
from felixresp.tasks.steps.failures.cleanup import (
    has_left_its_handlers,
    is_cleanup,
    stack,
)

_RECENT = 100  # Failures of other callers that each step looks at.


@dataclass(eq=False, slots=True)
class StepFailure:
    step: str
    error: BaseException
    caller: Caller
    is_stored: bool


class FailureTracker:
    """A failure is handled once code that has seen it begins another step or wait."""

    def __init__(self, main: Caller | None) -> None:
        """``main`` runs the task's function."""
        self._main = main
        self._lock = threading.Lock()
        self._unhandled: dict[str, StepFailure] = {}
        self._seen: dict[Caller, list[StepFailure]] = {}
        # By the exception's id(). It passes through several steps if they are nested.
        self._by_error: dict[int, list[StepFailure]] = {}

    def add(self, step: str, error: BaseException, *, is_stored: bool) -> None:
        """Note that a step raises this to the calling code."""
        failure = StepFailure(step, error, current_caller(), is_stored)
        with self._lock:
            self._by_error.setdefault(id(error), []).append(failure)
            if not is_stored:
                self._unhandled[step] = failure
                self._seen.setdefault(failure.caller, []).append(failure)
                concurrency.follow_new_tasks()

    def remove(self, failure: StepFailure) -> None:
        """Note that a handled failure needs nothing more."""
        with self._lock:
            self._unhandled.pop(failure.step, None)

    def unhandled(self) -> list[StepFailure]:
        with self._lock:
            return list(self._unhandled.values())

    def started(self, caller: Caller) -> None:
        """Let work that a handler starts count as a part of that handler."""
        if handled := self.handled_here():
            self._seen[caller] = handled

    def handled_here(self) -> list[StepFailure]:
        """Return the failures that a step of the calling code would handle."""
        if not self._unhandled:
            return []
        current = sys.exception()
        passing = self._passing(current) if current and is_cleanup() else []
        with self._lock:
            seen = set(self._seen_here(current)).difference(passing)
            return [one for one in seen if one.step in self._unhandled]

    def _passing(self, current: BaseException) -> list[StepFailure]:
        """Return the failures that pass through a cleanup, perhaps wrapped."""
        passing: set[StepFailure] = set()
        handled: set[StepFailure] = set()
        for error in chain(current):
            if error is current or has_left_its_handlers(error):
                passing.update(self.raised_as(error))
            else:
                handled.update(*map(self.raised_as, chain(error)))
        return list(passing - handled)

    def _seen_here(self, current: BaseException | None) -> Iterator[StepFailure]:
        caller = current_caller()
        if own := self._seen.get(caller):
            own[:] = [one for one in own if one.step in self._unhandled]
            yield from own
        for error in chain(current):
            self._note_timeout(error)
            yield from self._by_error.get(id(error), ())
        frames = set(stack())
        for failure in islice(reversed(self._unhandled.values()), _RECENT):
            trace = failure.error.__traceback__  # It begins where it was caught.
            if trace and trace.tb_frame in frames:
                yield failure
        if caller is self._main:  # As after asyncio.gather(return_exceptions=True).
            failures = self._unhandled.values()
            yield from (one for one in failures if concurrency.is_joined(one.caller))

    def _note_timeout(self, error: BaseException) -> None:
        """A step that ``asyncio.timeout()`` has cancelled fails with TimeoutError."""
        cause = error.__cause__ or error.__context__
        if type(error) is TimeoutError and isinstance(cause, asyncio.CancelledError):
            for failure in self._by_error.pop(id(cause), ()):
                failure.error = error
                self._by_error.setdefault(id(error), []).append(failure)

    def behind(self, error: BaseException | None) -> list[StepFailure]:
        """Return the failures that this exception is, groups, or was raised from."""
        found: list[StepFailure] = []
        unseen, seen = [error], {id(None)}
        while unseen:
            if id(error := unseen.pop()) in seen:
                continue
            assert error is not None
            seen.add(id(error))
            if own := self.raised_as(error):
                found += own
            else:
                unseen += error.__cause__, *_members(error)
        return found

    def raised_as(self, error: BaseException) -> list[StepFailure]:
        return self._by_error.get(id(error), [])


def chain(error: BaseException | None) -> Iterator[BaseException]:
    """Yield the exception, its causes and contexts, and the members of groups."""
    unseen, seen = [error], set()
    while unseen:
        error = unseen.pop()
        if error is not None and id(error) not in seen:
            seen.add(id(error))
            yield error
            unseen += error.__context__, error.__cause__, *_members(error)


def _members(error: BaseException) -> tuple[BaseException, ...]:
    return error.exceptions if isinstance(error, BaseExceptionGroup) else ()
