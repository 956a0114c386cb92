"""Stop a run that has skipped what may be an earlier run's undo.

A step's failure is stored, so every later run reaches its handler. An exception of the
code between the steps is not, and need not come again. Nor need the cancellation of a
branch. So a step in an ``except``, a ``finally`` or a ``with`` that runs for such an
exception is noted before it begins, as ``undo:NAME``. A later run must reach it before
it begins a new step.

Parallel branches reach their steps in any order, and a finished step does not replay
its nested ones. So each undo has a *scope*, which says when a run must have reached it:

- the task's own: before any new step;
- a step's: before a new step within that one, and before that one succeeds;
- a branch's: before a new step of that branch, and before one of the task once all
  branches have ended. A branch is known by its first step, or by its position if the
  undo comes before any step.
"""

from __future__ import annotations

import json
from collections.abc import Container, Iterable
from traceback import walk_tb
from types import CodeType
from typing import NamedTuple
from weakref import WeakKeyDictionary

from felixresp.client.round_trips import Command
from felixresp.client.step_format import (
    IGNORE_UNDO,
    OVERRIDE,
    RUN_ORPHAN,
    is_error,
    keep,
)
from felixresp.tasks.errors import Retry, StepError
from felixresp.tasks.steps import waits
from felixresp.tasks.steps.concurrency import (
    Caller,
    current_caller,
    current_step,
    is_joined,
)
from felixresp.tasks.steps.divergence import begin_new_path
from felixresp.tasks.steps.failures import cancelled
from felixresp.tasks.steps.failures.clauses import Clause, clause_raising
from felixresp.tasks.steps.failures.tracker import (
    Caught,
    FailureTracker,
    chain,
    origins,
)
from felixresp.tasks.steps.memory import Memory

_PREFIX = "undo:"
_FATAL = "fatal"  # The steps whose stored failure has made the job a dead letter.
# These begin the scopes of a step and of a branch. The task's own scope is empty.
_IN_STEP, _IN_BRANCH = "in ", "from "


class _Handler(NamedTuple):
    """Where a step stands in a clause whose exception is not replayed."""

    error: BaseException
    scope: str
    outer_step: str  # The step whose function has the clause, if any.
    clause: Clause
    call_site: tuple[CodeType, int]  # The clause's call that leads to the step.


class Undos:
    """The possible undos of one run, and those of earlier runs."""

    def __init__(self) -> None:
        # For each scope, the earlier runs' undos that this run must still reach.
        self._earlier: dict[str, list[str]] = {}
        # For each step that is checked: its scope, and the position of its branch.
        self._scopes: dict[str, tuple[str, str]] = {}
        self._handlers: dict[str, _Handler] = {}  # A step's handler, if it has one.
        self._first_steps: WeakKeyDictionary[Caller, str] = WeakKeyDictionary()
        # The branches that a handler has started. Their steps are its undos too.
        self._started_by: WeakKeyDictionary[Caller, _Handler] = WeakKeyDictionary()

    def load(self, memory: Memory) -> None:
        """Read the earlier runs' undos, or delete them after ``--ignore-undo``."""
        if memory.fields.get(OVERRIDE) == IGNORE_UNDO:
            _ignore_undos(memory)
        elif _FATAL in memory.fields:  # This run may handle those failures.
            memory.write(("HDEL", memory.key, _FATAL))

        for field, scope in memory.fields.items():
            if field.startswith(_PREFIX):
                self._earlier.setdefault(scope, []).append(field.removeprefix(_PREFIX))

    def enter(
        self,
        step: str,
        position: str | None,
        stack: list[Caught],
        tracker: FailureTracker | None,
    ) -> None:
        """Note where the calling code is, as it comes to a step. The position is that
        of its branch, if it is in one."""
        if handler := self._current_handler(position, stack, tracker):
            self._handlers[step] = handler

        caller = current_caller()
        if position is not None and not current_step.get():
            self._first_steps.setdefault(caller, step)
        # The branches of a handler may reach their undos in any order.
        if caller not in self._started_by:
            self._scopes[step] = self._current_scope(position), position or ""

    def started(
        self,
        branch: Caller,
        position: str | None,
        stack: list[Caught],
        tracker: FailureTracker | None,
    ) -> None:
        """Note that the calling code starts an asyncio task or a call in a pool."""
        if handler := self._current_handler(position, stack, tracker):
            self._started_by[branch] = handler

    def check(
        self, step: str, reached: Container[str], started: Iterable[Caller]
    ) -> None:
        """Raise StepError if this unfinished step would follow a skipped undo."""
        if not self._earlier or step not in self._scopes:
            return
        own, position = self._scopes[step]

        scopes = ["", own]
        while position:  # The step's branch, the one that has started it, and so on.
            scopes.append(_IN_BRANCH + position)
            position = position.rpartition("/")[0]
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

    def _current_handler(
        self, position: str | None, stack: list[Caught], tracker: FailureTracker | None
    ) -> _Handler | None:
        caller = current_caller()
        caught = stack[0] if stack and stack[0].caller is caller else None
        if caught is None or _comes_from_a_step(caught.error, tracker):
            return self._started_by.get(caller)

        clause, outer_step = caught.clause, current_step.get()
        around = self._handlers.get(outer_step)
        if around and around.clause == clause:
            return around
        call_site = clause.frame.f_code, clause.frame.f_lasti
        scope = self._current_scope(position)
        return _Handler(caught.error, scope, outer_step, clause, call_site)

    def _current_scope(self, position: str | None) -> str:
        if outer_step := current_step.get():
            return _IN_STEP + outer_step
        branch = self._first_steps.get(current_caller()) or position
        return _IN_BRANCH + branch if branch else ""


def note_fatal_steps(memory: Memory, steps: list[str]) -> list[Command]:
    """Return the commands that go with a dead letter, for ``--ignore-undo``."""
    return [("HSET", memory.key, _FATAL, json.dumps(steps)), *keep(memory.key)]


def _ignore_undos(memory: Memory) -> None:
    """Delete what stops the job: its undos, and the failures that have ended it."""
    fields = [field for field in memory.fields if field.startswith(_PREFIX)]
    for step in json.loads(memory.fields.get(_FATAL, "[]")):
        fields += cancelled.fields_about(step)
        if is_error(memory.fields.get(f"step:{step}", "")):
            fields += f"step:{step}", f"raised:{step}"

    memory.write(
        *(("HDEL", memory.key, field) for field in (*fields, _FATAL)),
        *begin_new_path(memory),
        # Lower the override, so that it does not apply to undos that are to come.
        ("HSET", memory.key, OVERRIDE, RUN_ORPHAN),
    )
    memory.path += 1
    for field in fields:
        memory.fields.pop(field, None)


def _comes_from_a_step(error: BaseException, tracker: FailureTracker | None) -> bool:
    """Tell whether a step or a wait has raised the error, or one that it replaces."""

    def is_from_step(link: BaseException) -> bool:
        codes = (frame.f_code for frame, _ in walk_tb(link.__traceback__))
        is_failure = isinstance(link, Exception) and tracker and tracker.raised_as(link)
        return bool(is_failure) or waits.wait_for.__code__ in codes

    return bool(origins(error, is_from_step))


def _problem(undo: str, step: str) -> str:
    return (
        f"an earlier run has handled an exception with the step {undo!r}, which may be"
        f" an undo, so the step {step!r} must not follow. If {undo!r} only reports the"
        " failure, make it a step() whose `except` block ends with `raise Retry`. If it"
        " is a cleanup or follows a lookup, move the code that can fail into a step. To"
        " let this job go on with its finished steps, use"
        " `felixresp dead redrive --ignore-undo`"
    )
