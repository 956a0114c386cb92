"""Stop a run that has skipped what may be an earlier run's undo.

A step's failure is stored, so every later run reaches its handler. An exception of the
code between the steps is not, and need not come again. So a step in the handler of such
an exception is noted before it begins, as ``undo:NAME``. A later run must reach it
before it begins a new step.

Parallel branches reach their steps in any order, and a finished step does not replay
its nested ones. So each undo has a *scope*, outside of which it stops nothing: the step
around it, or its branch, which is known by its first step. The scope of the task's own
undos is empty, and includes the branches.
"""

from __future__ import annotations

import sys
from collections.abc import Container
from traceback import walk_tb
from typing import NamedTuple
from weakref import WeakKeyDictionary

from felixresp.client.round_trips import Command
from felixresp.client.step_format import IGNORE_UNDO, OVERRIDE, RUN_ORPHAN
from felixresp.tasks.errors import Retry, StepError
from felixresp.tasks.steps import waits
from felixresp.tasks.steps.concurrency import Caller, current_caller, current_step
from felixresp.tasks.steps.failures.clauses import (
    Clause,
    clause_handling,
    clause_raising,
    is_cleanup,
)
from felixresp.tasks.steps.failures.tracker import FailureTracker, chain, origins
from felixresp.tasks.steps.memory import Memory

_PREFIX = "undo:"


class _Handler(NamedTuple):
    """An ``except`` block whose exception no later run replays."""

    scope: str
    outer_step: str  # The step whose function has the block, if any.
    clause: Clause | None


class Undos:
    """The possible undos of one run, and those of earlier runs."""

    def __init__(self) -> None:
        self._earlier: dict[str, list[str]] = {}  # Steps to be reached, by scope.
        self._scopes: dict[str, str] = {}  # The scope of each step that is checked.
        self._handlers: dict[str, _Handler] = {}  # By the steps that run within them.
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

    def check(self, step: str, reached: Container[str]) -> None:
        """Raise StepError if this unfinished step would follow a skipped undo."""
        if (own := self._scopes.get(step)) is None:
            return
        for scope in "", own:
            for undo in self._earlier.get(scope, ()):
                if undo not in reached:
                    raise StepError(_problem(undo, step))
            self._earlier.pop(scope, None)

    def store(self, memory: Memory, step: str) -> None:
        """Call this before a step has any effect: even a failed undo may have one."""
        handler = self._handlers.get(step)
        # A step that is nested in an undo is only a part of that one.
        if handler and handler.outer_step == current_step.get():
            memory.remember(_PREFIX + step, handler.scope)

    def retrying(self, memory: Memory, error: BaseException) -> list[Command]:
        """Return the commands that forget the steps of a block with ``raise Retry``."""
        own = {clause_raising(link) for link in chain(error) if isinstance(link, Retry)}
        return [
            ("HDEL", memory.key, _PREFIX + step)
            for step, handler in self._handlers.copy().items()
            if handler.clause and handler.clause in own
        ]

    def _current_handler(self, tracker: FailureTracker | None) -> _Handler | None:
        current = sys.exception()
        if current is None or _comes_from_a_step(current, tracker) or is_cleanup():
            return self._started_by.get(current_caller())

        clause, outer_step = clause_handling(current), current_step.get()
        around = self._handlers.get(outer_step)
        if around and around.clause == clause:
            return around
        return _Handler(self._current_scope(), outer_step, clause)

    def _current_scope(self) -> str:
        if outer_step := current_step.get():
            return f"in {outer_step}"
        first_step = self._first_steps.get(current_caller())
        return f"from {first_step}" if first_step else ""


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
        " failure, end its `except` block with `raise Retry`. To let this job go on"
        " with its finished steps, use `felixresp dead redrive --ignore-undo`"
    )
