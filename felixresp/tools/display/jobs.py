"""Wording for lists of jobs, and for the changes to one job."""

from __future__ import annotations

from typing import NamedTuple

from felixresp.text.escaping import printable
from felixresp.text.formatting import age, due, timestamp
from felixresp.tools.display.explanations import entry_time
from felixresp.tools.display.scheduling import preview
from felixresp.tools.display.task_calls import task_call
from felixresp.tools.queries.jobs import Fields, Job

# The sentence for each step that can fail after a job was cancelled or dead-lettered.
NOT_ENDED = {
    "result": "Its result could not be stored, so a caller that waits for it times out",
    "steps": "Its steps could not be discarded, so its children may still run",
    "parent": "Its parent could not be told, and finds out within an hour",
}
KILL_DELAY = (
    "A task in a thread, such as a plain one without a timeout, is killed only when the"
    " other jobs of its process have ended."
)


class Wording(NamedTuple):
    verb: str
    done: str
    refusal: str  # Why the change does not apply.


CHANGES = {
    "run": Wording(
        "Run",
        "is waiting for a worker",
        "Only a scheduled, retrying or suspended job can be run now.",
    ),
    "retry": Wording(
        "Retry",
        "is waiting for a worker",
        "Only a dead letter, or a job that waits for a later time, can be retried.",
    ),
    "cancel": Wording(
        "Cancel",
        "was cancelled",
        "Only an unfinished job can be cancelled.",
    ),
    "kill": Wording(
        "Cancel and kill",
        "was cancelled",
        "Only an unfinished or cancelling job can be killed.",
    ),
    "dead-letter": Wording(
        "Dead-letter",
        "was dead-lettered",
        "Only a retrying or scheduled job can be made a dead letter.",
    ),
    "give-up": Wording(
        "Dead-letter",
        "was dead-lettered",
        "The job has ended, was cancelled, or is held by another user's worker.",
    ),
}


def content(fields: Fields, columns: int = 400) -> str:
    """The call of a task job, or else the start of the fields."""
    return task_call(fields, columns) or preview(fields, columns)


def progress(job: Job, now: int) -> str:
    """What a job waits for, or since when, as ``due 14:30:00, in 2 h``."""
    if job.state == "scheduled":
        return f"due {due(job.until, now)}"
    if job.state == "retrying":
        return f"attempt {job.attempts + 1} at {due(job.until, now)}"
    if job.state == "suspended":
        return f"next check {due(job.until, now)}"
    if job.state in ("running", "cancelling"):
        return f"for {age(now - job.since)} on {printable(job.consumer)}"
    if job.state in ("dead", "succeeded") and job.since:
        ended = "failed" if job.state == "dead" else "finished"
        worker = f" on {printable(job.consumer)}" if job.consumer else ""
        attempt = f"attempt {job.attempts}"
        if job.state == "succeeded" and job.field(b"redriven"):
            attempt += " after a redrive"
        return f"{ended} {timestamp(job.since, now)}{worker}, {attempt}"

    time = entry_time(job.id, now)
    return f"enqueued {time}" if time != printable(job.id) else "time unknown"


def not_killed(error: str) -> str:
    """Say why running code cannot be killed. ``error`` is the server's, if any."""
    if error:
        return (
            "Its code was not killed: that needs the permission for XJOB KILL"
            f" ({error})."
        )
    return (
        "Its code was not killed: only felixresp worker can do that."
        " If the code still runs, restart its worker."
    )


def effect(change: str, job: Job) -> str:
    if change == "kill" and job.state == "cancelling":
        return (
            "The job is cancelled already. Its worker ends its code, as at a timeout,"
            f" but not that of its children. {KILL_DELAY}"
        )
    if change == "kill":
        return (
            "The job and the children that it waits for are cancelled, and their"
            f" workers end their code, as at a timeout. {KILL_DELAY}"
        )

    if change in ("dead-letter", "give-up"):
        text = (
            "The job moves to the dead-letter queue at once, even if attempts are left,"
            " and can be retried from there. Whoever waits for it learns that it has"
            " failed, except in Celery."
        )
        if job.state == "running":
            text += " Its code is not stopped, and its worker's ack or nack is ignored."
        return text

    if change == "cancel" and job.state == "running":
        return (
            "The job is deleted from the stream, for all groups, and is not retried."
            " Its code is not killed: a task stops at its next step or set_progress,"
            " and otherwise runs to its end. Until then a task keeps its key."
            " Its children are cancelled too, and dead ones discarded."
        )
    if change == "cancel":
        text = "The job is deleted from the stream, for all groups, and does not run."
        children = " Its children are cancelled too, and dead ones discarded."
        return text + children if job.state == "suspended" else text

    return _run_effect(job)


def _run_effect(job: Job) -> str:
    if job.state == "dead":
        return "The job gets fresh attempts, and is redelivered before new ones."
    if job.state == "suspended":
        return "The job checks its wait now. That ends no sleep or wait early."
    if job.state == "scheduled":
        return "The job joins the waiting jobs now, and does not run again when due."
    return (
        "The backoff ends, and the job is redelivered before new ones of its priority."
    )
