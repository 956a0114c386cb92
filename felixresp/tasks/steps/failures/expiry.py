"""Refuse to redrive an undone workflow whose steps have expired.

A dead letter outlives its steps, so its reason records that they had a stored failure.
"""

from __future__ import annotations

from felixresp.client.step_format import is_error
from felixresp.tasks.errors import StepError
from felixresp.tasks.steps.memory import Memory
from felixresp.worker.failures import Failure, reason_of

_MARK = (
    "Job {:.200} has handled the failure of a step."  # Stored, so it must not change.
)


def mark_dead_letter(
    failure: Failure, job_id: str, memory: Memory | None, last_reason: str
) -> None:
    mark = _MARK.format(job_id)
    if _has_failures(memory) if memory else last_reason.endswith(mark):
        trace = failure.reason.decode().removeprefix(failure.summary)
        failure.reason = reason_of(failure.summary, f"{trace}\n{mark}".lstrip())


def check_not_expired(memory: Memory, last_reason: str) -> None:
    is_marked = last_reason.endswith(_MARK.format(memory.job_id))
    if is_marked and not (_has_failures(memory) or "restart" in memory.fields):
        msg = (
            "the job's steps have expired, and it may have undone some: to run all"
            " of it again, use `felixresp dead redrive --from-start`"
        )
        raise StepError(msg)


def _has_failures(memory: Memory) -> bool:
    return any(
        field.startswith("step:") and is_error(text)
        for field, text in memory.fields.copy().items()
    )
