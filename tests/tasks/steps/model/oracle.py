"""Decide whether a history is that of one run of the plain function.

The rule. Given the latest outcome of each effect so far, the plain function reaches the
next effect, with the same arguments, and in the end it has the job's result. An effect
is repeated only after its failure or a kill, and only until it is *final*: until the
function begins the next step or wait. A final join makes all in its children final.
So without immediate repeats the effects are those of one plain run, in which only the
children of a ``gather`` interleave.

The allowance. A step or join that has failed may be tried again after later steps, if
each of them stands in the ``except`` clause of that failure whose ``raise Retry`` has
ended the task. Those steps keep their outcomes under the same rule. A Retry that is on
its way out begins no step.

Progress. Retries and redrives must try a failure again unless it is final. A step in a
``finally`` or ``__exit__`` may make it final only if the job would not be retried
without that step. And a job dies only where the plain function ends, after its cleanup.
"""

from __future__ import annotations

from collections.abc import Callable, Set
from traceback import walk_tb

from tests.tasks.steps.model.generator import Program
from tests.tasks.steps.model.history import (
    ROOT,
    Cancelled,
    Done,
    Effect,
    EffectFailed,
    Event,
    Failed,
    Idle,
    Killed,
    Started,
    Waiting,
)
from tests.tasks.steps.model.plain import ChildFailed, PlainJob, PlainProgram, Retry


def check(program: Program, history: list[Event]) -> None:
    """Raise AssertionError for the first event that breaks the rule."""
    oracle = _Oracle(program)
    for number, event in enumerate(history):
        if isinstance(event, str):
            continue
        try:
            oracle.accept(event)
        except AssertionError as error:
            error.add_note(f"at event {number}: {event}")
            raise


class _Oracle:
    def __init__(self, program: Program) -> None:
        self._plain = PlainProgram(program)
        self._final: set[str] = set()
        self._maybe_final: set[str] = set()
        self._dead: dict[str, str] = {}  # Why jobs gave up, until they succeed.
        self._succeeded: set[str] = set()  # And no kill has put that in doubt.
        self._cancel: Cancelled | None = None
        self._attempts: dict[str, int] = {}  # By job.
        self._last_steps: dict[str, str] = {}  # By job.

    def accept(self, event: Event) -> None:
        self._run()
        match event:
            case Started():
                self._attempts[event.job] = event.attempt
            case Effect():
                self._effect(event)
            case Waiting():
                self._reach(event.step)
            case Done():
                self._dead.pop(event.job, None)
            case Killed():
                self._succeeded.discard(event.last_step)
            case Cancelled():
                self._cancel = event
            case Failed(error="JobOrphaned") if not self._cancel:
                # A redriven child was killed after its report. Its parent has ended.
                child = self._plain.jobs[event.job]
                assert child.result is not None, "a child that is needed is refused"
            case Failed() if not self._cancel:
                self._failed(event)
            case Idle():
                self._idle(event)

    def _run(
        self, failed_children: Set[str] = frozenset(), retried: str | None = None
    ) -> None:
        self._plain.run(failed_children, retried)
        for job in self._plain.jobs.values():
            self._maybe_final |= job.final_by.keys()
            if isinstance(job.error, Retry):
                self._forget_for_retry(job)

    def _forget_for_retry(self, job: PlainJob) -> None:
        *_, (_, line) = walk_tb(job.error.__traceback__)
        own = self._plain.program.steps_before_retry(line)
        step = next(job.steps_behind(job.error), None)
        if own.issuperset(job.final_by.get(step, ())):
            self._final.discard(step)
            if job.error.__context__ in job.raised_by:
                self._maybe_final.discard(step)

    def _run_until(
        self, fits: Callable[[], bool], complaint: str, retried: str | None = None
    ) -> None:
        """Find a plain run that fits. A dead child that runs again may count as failed
        until it succeeds, though its parent must not make that final."""
        for step in dict.fromkeys([retried, None]):
            for failed_children in frozenset(), self._dead.keys():
                self._run(failed_children, step)
                if fits():
                    return
        raise AssertionError(complaint)

    def _reach(self, step: str, seen: str | None = None) -> None:
        plain = self._plain
        self._run_until(
            lambda: step in plain.final_at and plain.seen.get(step) == seen,
            f"the plain function is elsewhere, or has seen: {plain.seen.get(step)}",
        )

        final = plain.final_at[step]
        for job in list(plain.jobs.values()):
            for failed in final.intersection(job.cleaned_up) - self._final:
                self._check_has_ended(job.path, failed)
        self._final |= final

    def _check_has_ended(self, path: str, failed_step: str) -> None:
        """Check that the job would not be retried, if it skipped its cleanup."""
        self._plain.run(self._plain.failed_children, retried=failed_step)
        job = self._plain.jobs[path]
        assert (
            job.error is None
            or self._attempts[path] >= job.task.max_attempts
            or isinstance(job.error, job.task.give_up_on)
            or set(job.steps_behind(job.error)) & job.final
        ), "a cleanup comes before the work has ended"

    def _effect(self, effect: Effect) -> None:
        step = effect.step
        if self._cancel:
            job = step.rpartition("/")[0]
            assert job == self._cancel.running, "a step begins after the cancel"
            self._cancel = Cancelled(running=None)
        assert step not in self._succeeded, "a step that has succeeded is repeated"
        assert step not in self._final, "a final step is repeated"
        joins = tuple(final + end for final in self._final for end in "./")
        assert not step.startswith(joins), "a child goes on after its join is final"

        self._reach(step, effect.seen)
        self._plain.effects[step] = effect
        self._last_steps[step.rpartition("/")[0]] = step
        if not effect.error:
            self._succeeded.add(step)

    def _failed(self, run: Failed) -> None:
        """Check the exception, and that the job is retried if and only if it should."""

        def raised() -> str:
            job = self._plain.jobs.get(run.job)
            return type(job.error).__name__ if job and job.error else "nothing"

        last = self._last_steps.get(run.job)
        self._run_until(
            lambda: raised() == run.error,
            f"the plain function raises: {raised()}",
            retried=None if run.is_dead or last in self._final else last,
        )
        job = self._plain.jobs[run.job]
        self._final |= job.final
        if run.is_dead:
            self._dead[run.job] = run.error
            steps = set(job.steps_behind(job.error))
            assert (
                run.attempt >= job.task.max_attempts
                or isinstance(job.error, job.task.give_up_on)
                or steps & self._maybe_final
                or steps & job.children.keys()
            ), "the job has attempts left"
        elif isinstance(job.error, EffectFailed | ChildFailed):
            step = job.raised_by[job.error]
            assert step not in self._final, "a final failure is retried"

    def _idle(self, idle: Idle) -> None:
        if self._cancel:
            assert idle.status == "CANCELLED", "the cancel is lost"
            return
        if idle.status == "FAILED" and not idle.is_last:
            # A child's late success revives no parent whose own step has failed.
            if self._dead.get(ROOT, "ChildFailed") != "ChildFailed":
                return
            self._run({job for job, why in self._dead.items() if why != "ChildFailed"})
        job = self._plain.jobs[ROOT]
        assert not job.is_unfinished, "the plain function goes on"
        end = "FAILED" if job.error else "SUCCESSFUL", job.result
        assert (idle.status, idle.result) == end, f"the plain function ends: {end}"
        if idle.is_last:
            self._check_is_beyond_repair(job)

    def _check_is_beyond_repair(self, job: PlainJob) -> None:
        step = next(job.steps_behind(job.error), None)
        if step not in self._maybe_final:
            assert step not in self._plain.effects, (
                f"no redrive tries this again: {step}"
            )
            for child in job.children.get(step, []):
                self._check_is_beyond_repair(child)
