"""Stop a run that has skipped what may be an earlier run's undo.

A step's failure is stored, so every later run reaches its handler. An exception of the
code between the steps is not, and need not come again. So a step in the handler of such
an exception is noted before it begins, as ``undo:NAME``. A later run must reach it
before it begins a new step.

Parallel branches reach their steps in any order, and a finished step does not replay
its nested ones. So each undo has a *scope*, which says when a run must have reached it:

- the task's own: before any new step;
- a step's: before a new step within that one, and before that one succeeds;
- a branch's, which is known by its first step: before a new step of that branch, and
  before one of the task once all branches have ended.
"""

from __future__ import annotations

import sys
from collections.abc import Container, Iterable
from traceback import walk_tb
from types import CodeType
from typing import NamedTuple
from weakref import WeakKeyDictionary

from felixresp.client.round_trips import Command
from felixresp.client.step_format import IGNORE_UNDO, OVERRIDE, RUN_ORPHAN
from felixresp.tasks.errors import Retry, StepError
from felixresp.tasks.steps import waits
from felixresp.tasks.steps.concurrency import (
    Caller,
    current_caller,
    current_step,
    is_joined,
)
from felixresp.tasks.steps.failures.clauses import (
    Clause,
    clause_handling,
    clause_raising,
    is_cleanup,
)
from felixresp.tasks.steps.failures.tracker import FailureTracker, chain, origins
from felixresp.tasks.steps.memory import Memory

_PREFIX = "undo:"
# These begin the scopes of a step and of a branch. The task's own scope is empty.
_IN_STEP, _IN_BRANCH = "in ", "from "


class _Handler(NamedTuple):
    """Where a step stands in an ``except`` block whose exception is not replayed."""

    error: BaseException
    scope: str
    outer_step: str  # The step whose function has the block, if any.
    clause: Clause | None
    call_site: tuple[CodeType, int] | None  # The block's call that leads to the step.


class Undos:
    """The possible undos of one run, and those of earlier runs."""

    def __init__(self) -> None:
        # For each scope, the earlier runs' undos that this run must still reach.
        self._earlier: dict[str, list[str]] = {}
        self._scopes: dict[str, str] = {}  # The scope of each step that is checked.
        self._handlers: dict[str, _Handler] = {}  # A step's handler, if it has one.
        self._first_steps: WeakKeyDictionary[Caller, str] = WeakKeyDictionary()
        # The branches that a handler has started. Their steps are its undos too.
        self._started_by: WeakKeyDictionary[Caller, _Handler] = WeakKeyDictionary()

    def load(self, memory: Memory) -> None:
        """Read the earlier runs' undos, or delete them after ``--ignore-undo``."""
        fields = [field for field in memory.fields if field.startswith(_PREFIX)]
        if memory.fields.get(OVERRIDE) == IGNORE_UNDO:
            # Lower the override, so that it does not apply to undos that are to come.
            lower = "HSET", memory.key, OVERRIDE, RUN_ORPHAN
            memory.write(*(("HDEL", memory.key, field) for field in fields), lower)
            return

        for field in fields:
            steps = self._earlier.setdefault(memory.fields[field], [])
            steps.append(field.removeprefix(_PREFIX))

    def enter(self, step: str, main: Caller, tracker: FailureTracker | None) -> None:
        """Note where the calling code is, as it comes to a step."""
        caller = current_caller()
        if caller is not main and not current_step.get():
            self._first_steps.setdefault(caller, step)
        if handler := self._current_handler(tracker):
            self._handlers[step] = handler
        # The branches of a handler may reach their undos in any order.
        if caller not in self._started_by:
            self._scopes[step] = self._current_scope()

    def started(self, branch: Caller, tracker: FailureTracker | None) -> None:
        """Note that the calling code starts an asyncio task or a call in a pool."""
        if handler := self._current_handler(tracker):
            self._started_by[branch] = handler

    def check(
        self, step: str, reached: Container[str], started: Iterable[Caller]
    ) -> None:
        """Raise StepError if this unfinished step would follow a skipped undo."""
        if not self._earlier or (own := self._scopes.get(step)) is None:
            return
        scopes = ["", own]
        if not own and self._have_ended(started):
            scopes += (one for one in list(self._earlier) if one.startswith(_IN_BRANCH))
        for scope in scopes:
            self._check_scope(scope, step, reached)

    def check_nested(self, step: str, reached: Container[str]) -> None:
        """Raise StepError if this step's function has skipped an undo, and returned."""
        self._check_scope(_IN_STEP + step, step, reached)

    def _check_scope(self, scope: str, step: str, reached: Container[str]) -> None:
        for undo in self._earlier.get(scope, ()):
            if undo not in reached:
                raise StepError(_problem(undo, step))
        self._earlier.pop(scope, None)

    def _have_ended(self, started: Iterable[Caller]) -> bool:
        # A plain thread is not seen to start, and is known only by its steps.
        branches = {*started, *self._first_steps}
        # In an ``async`` task, this check itself runs as a call in a pool.
        return all(map(is_joined, branches - {current_caller()}))

    def is_in_handler(self, step: str) -> bool:
        return step in self._handlers

    def store(self, memory: Memory, step: str) -> None:
        """Call this before a step has any effect: even a failed undo may have one."""
        handler = self._handlers.get(step)
        # A step that is nested in an undo is only a part of that one.
        if handler and handler.outer_step == current_step.get():
            memory.remember(_PREFIX + step, handler.scope)

    def retrying(self, memory: Memory, error: BaseException) -> list[Command]:
        """Return the commands that forget the steps of a block with ``raise Retry``.

        Those steps only report a failure. So do the steps that the same lines of code
        have begun for other items, as in parallel branches that were cancelled.
        """
        handlers = self._handlers.copy()
        reporting = {
            handler.call_site
            for retry in chain(error)
            if isinstance(retry, Retry) and (clause := clause_raising(retry))
            for handler in handlers.values()
            if handler.clause == clause and handler.error is retry.__context__
        }
        reports = [step for step in handlers if handlers[step].call_site in reporting]
        for step in reports:  # Else a branch could store the field after the HDEL.
            del self._handlers[step]
        return [("HDEL", memory.key, _PREFIX + step) for step in reports]

    def _current_handler(self, tracker: FailureTracker | None) -> _Handler | None:
        current = sys.exception()
        if current is None or _comes_from_a_step(current, tracker) or is_cleanup():
            return self._started_by.get(current_caller())

        clause, outer_step = clause_handling(current), current_step.get()
        around = self._handlers.get(outer_step)
        if around and around.clause == clause:
            return around
        call_site = clause and (clause.frame.f_code, clause.frame.f_lasti)
        return _Handler(current, self._current_scope(), outer_step, clause, call_site)

    def _current_scope(self) -> str:
        if outer_step := current_step.get():
            return _IN_STEP + outer_step
        first_step = self._first_steps.get(current_caller())
        return _IN_BRANCH + first_step if first_step else ""


def _comes_from_a_step(error: BaseException, tracker: FailureTracker | None) -> bool:
    """Tell whether a step or a wait has raised the error, or one that it replaces."""

    def is_from_step(link: BaseException) -> bool:
        codes = (frame.f_code for frame, _ in walk_tb(link.__traceback__))
        is_failure = bool(tracker and tracker.raised_as(link))
        return is_failure or waits.wait_for.__code__ in codes

    return bool(origins(error, is_from_step))


def _problem(undo: str, step: str) -> str:
    return (
        f"an earlier run has handled an exception with the step {undo!r}, which may be"
        f" an undo, so the step {step!r} must not follow. If {undo!r} only reports the"
        " failure, make it a step() whose `except` block ends with `raise Retry`. If it"
        " follows a lookup, move that into a step. To let this job go on with its"
        " finished steps, use `felixresp dead redrive --ignore-undo`"
    )
