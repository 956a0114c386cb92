"""Warn of a run that begins a step before it has reached all finished ones.

The step that it has missed may have been an undo or an unlock. Only the task's *path*
counts: its steps that are neither parallel, nested, nor a hook's. ``raise Retry`` asks
for another way through the code, so it begins a path with the next number.
"""

from __future__ import annotations

from collections.abc import Container

from felixresp.client.round_trips import Command
from felixresp.client.step_format import keep
from felixresp.tasks.steps.memory import Memory
from felixresp.worker.failures import warn

_warned: set[str] = set()  # Names of tasks.


def check_path(memory: Memory, task: str, step: str, reached: Container[str]) -> None:
    """Warn if an earlier run has finished a step that this run has not reached.

    Call this for the first unfinished step on a run's path.
    """
    if task not in _warned and (missed := _first_missed(memory, reached)):
        _warned.add(task)
        warn(
            "job %s of %s begins the step %r, but has not reached %r, which an earlier"
            " run has finished: if that is an undo or an unlock, make the work before"
            " it a child; see docs/guides/workflows.md#the-model",
            memory.job_id,
            task,
            step,
            missed,
        )


def begin_new_path(memory: Memory) -> list[Command]:
    """Return the commands that go with the nack after ``raise Retry``."""
    return [("HSET", memory.key, "path", memory.path + 1), *keep(memory.key)]


def _first_missed(memory: Memory, reached: Container[str]) -> str:
    """Return the earliest ended step of the current path that is not in ``reached``."""
    began_at = {}
    for step in memory.ended_steps():
        began = None if step in reached else memory.began(step)
        if began and began.get("path") == memory.path:
            began_at[step] = began["at"]
    return min(began_at, key=began_at.__getitem__, default="")
