"""Run a program as plain functions, with given outcomes for its effects.

A step calls its function, a join calls its children, and nothing is stored or retried.
Nothing here comes from felixresp.
"""

from __future__ import annotations

import inspect
import sys
from collections import defaultdict
from collections.abc import Callable, Iterator, Set
from dataclasses import dataclass

from tests.tasks.steps.model.generator import Program
from tests.tasks.steps.model.history import ROOT, Effect, EffectFailed


class Retry(Exception): ...


class ChildFailed(Exception): ...


class _Unfinished(BaseException):
    """The function has come to an effect that has no outcome yet."""


@dataclass
class _Task:
    function: Callable
    queue: str
    max_attempts: int
    give_up_on: tuple[type[Exception], ...] = ()

    def prepare(self, path: str) -> tuple[_Task, str]:
        return self, path


class _Cleanup:
    """Made before a ``try`` or a ``with``, and entered around its cleanup."""

    def __init__(self, job: PlainJob) -> None:
        self._job, self._outer_error = job, sys.exception()

    def __enter__(self) -> None:
        error = sys.exception()
        self.passing = None if error is self._outer_error else error
        self.steps_before = set(self._job.begun)
        self._job.cleanups.append(self)

    def __exit__(self, *_) -> None:
        self._job.cleanups.pop()


class PlainProgram:
    """Its attributes describe the latest run."""

    def __init__(self, program: Program) -> None:
        self.program = program
        self.effects: dict[str, Effect] = {}  # The outcome for each step.
        self.failed_children: Set[str] = set()
        self.retried: str | None = None
        self.jobs: dict[str, PlainJob] = {}
        self.seen: dict[str, str] = {}  # The argument of each effect.
        # For each step, join or wait that was reached: those that are final by then.
        self.final_at: dict[str, frozenset[str]] = {}
        self._first_task = program.load(
            task=lambda **options: lambda function: _Task(function, **options),
            current_job=lambda: self._running[-1],
            Retry=Retry,
            ChildFailed=ChildFailed,
            Cleanup=lambda: _Cleanup(self._running[-1]),
            effect=None,
            aeffect=None,
        )
        self._running: list[PlainJob] = []
        self.run()

    def run(
        self, failed_children: Set[str] = frozenset(), retried: str | None = None
    ) -> None:
        """Call the first task, as far as the outcomes go. To their parents, these
        children count as failed whatever they do. No cleanup follows a failure of the
        step ``retried``."""
        self.jobs, self.seen, self.final_at = {}, {}, {}
        self.failed_children, self.retried = failed_children, retried
        self.call(self._first_task, ROOT, set())

    def call(self, task: _Task, path: str, final: Set[str]) -> PlainJob:
        job = self.jobs[path] = PlainJob(self, task, path, final)
        self._running.append(job)
        try:
            result = task.function(path)
            job.result = _awaited(result) if inspect.iscoroutine(result) else result
        except (Exception, _Unfinished) as error:
            job.error = error
        self._running.pop()
        if job.end:  # Whatever a handler has made of that.
            job.result, job.error = None, None if job.is_unfinished else job.end
        return job


def _awaited(coroutine):
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value


def _as_async(method):
    async def call(*args, **kwargs):
        return method(*args, **kwargs)

    return call


class PlainJob:
    """Stands in for ``current_job()``, and notes the path that its task takes."""

    def __init__(
        self, plain: PlainProgram, task: _Task, path: str, final: Set[str]
    ) -> None:
        self.task, self.path = task, path
        self.result: str | None = None
        self.error: BaseException | None = None
        self.end: _Unfinished | Retry | None = None  # No step begins after this.
        self.final = set(final)
        # For each step, the names of the later ones, which make it final.
        self.final_by: defaultdict[str, set[str]] = defaultdict(set)
        self.cleanups: list[_Cleanup] = []  # Those that are running.
        self.cleaned_up: list[str] = []  # The failed steps that a cleanup has followed.
        self.children: dict[str, list[PlainJob]] = {}  # By join.
        self._plain = plain
        self.begun: list[str] = []
        self.raised_by: dict[BaseException, str] = {}

    @property
    def is_unfinished(self) -> bool:
        return isinstance(self.end, _Unfinished)

    def steps_behind(self, error: BaseException | None) -> Iterator[str]:
        """Yield the steps whose failures have led to an exception, the latest first."""
        while error:
            if error in self.raised_by:
                yield self.raised_by[error]
            error = error.__context__

    def _begin(self, name: str) -> str:
        """Make all earlier steps final."""
        if self.end:
            raise self.end
        if isinstance(error := sys.exception(), Retry):
            self._end_with(error)
        if self.begun:
            self._note_cleanup(self.begun[-1])

        for earlier in self.begun:
            self.final.add(earlier)
            self.final_by[earlier].add(_name_in_source(name))
        step = f"{self.path}/{name}"
        self.begun.append(step)
        self._plain.final_at[step] = frozenset(self.final)
        return step

    def _note_cleanup(self, last: str) -> None:
        """Note if a cleanup follows this step's failure, or skip it for a retry."""
        effect = self._plain.effects.get(last)
        if not (effect and effect.error):
            return

        is_caught = last in self.steps_behind(sys.exception())
        for cleanup in reversed(self.cleanups):
            if cleanup.passing and (last in cleanup.steps_before or not is_caught):
                if last == self._plain.retried:
                    raise cleanup.passing
                self.cleaned_up.append(last)
                return

        if last == self._plain.retried:  # The task goes on, so no retry follows.
            self._end_with(_Unfinished())

    def _end_with(self, end: _Unfinished | Retry):
        self.end = end
        raise end

    def _raise(self, step: str, error: Exception):
        self.raised_by[error] = step
        raise error

    def step(self, name, _function, _path, seen):
        step = self._begin(name)
        self._plain.seen[step] = " ".join(seen)
        if step not in self._plain.effects:
            self._end_with(_Unfinished())
        try:
            return self._plain.effects[step].outcome()
        except EffectFailed as error:
            self._raise(step, error)

    def gather(self, name, calls, return_exceptions=False):
        step = self._begin(name)
        children = [self._plain.call(task, path, self.final) for task, path in calls]
        self.children[step] = children
        outcomes = [
            ChildFailed()
            if one.error or one.path in self._plain.failed_children
            else one.result
            for one in children
        ]
        if None in outcomes:
            self._end_with(_Unfinished())
        for outcome in outcomes:
            if isinstance(outcome, ChildFailed) and not return_exceptions:
                self._raise(step, outcome)
        return outcomes

    def call(self, name, call):
        return self.gather(name, [call])[0]

    def sleep(self, name, _duration):
        self._begin(name)

    def wait_for(self, name, _type, **_):
        step = self._begin(name)
        if name.startswith("timeout"):
            self._raise(step, TimeoutError())
        return name

    astep, agather, acall = _as_async(step), _as_async(gather), _as_async(call)
    asleep, await_for = _as_async(sleep), _as_async(wait_for)


def _name_in_source(step: str) -> str:
    return step.rpartition("/")[2].partition("-")[0]
