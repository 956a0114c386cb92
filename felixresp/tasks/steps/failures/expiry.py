"""Refuse to redrive an undone workflow whose steps have expired.

A dead letter outlives its steps, so its reason records that they had a stored failure.
"""

from __future__ import annotations

from felixresp.client.step_format import is_error
from felixresp.tasks.errors import StepError
from felixresp.tasks.steps.memory import Memory
from felixresp.worker.failures import Failure, reason_of

# Stored, so it must not change.
_MARK = "Job {:.200} has handled the failure of a step."


def mark_dead_letter(
    failure: Failure, job_id: str, memory: Memory | None, last_reason: str
) -> None:
    """Add the mark to the failure's reason if the job has a stored failure."""
    mark = _MARK.format(job_id)
    needs_mark = _has_failures(memory) if memory else last_reason.endswith(mark)
    if needs_mark:
        trace = failure.reason.decode().removeprefix(failure.summary)
        failure.reason = reason_of(failure.summary, f"{trace}\n{mark}".lstrip())


def check_not_expired(memory: Memory, last_reason: str) -> None:
    """Raise StepError if the reason has the mark, but the stored failures are gone."""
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
