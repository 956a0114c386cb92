"""Wording for a job's steps, parent and children."""

from __future__ import annotations

from felixresp.client.step_format import Parent
from felixresp.text.escaping import printable
from felixresp.text.formatting import counted, due, number
from felixresp.tools.queries.details import EntryStory
from felixresp.tools.queries.steps import Join, Step, Steps
from felixresp.tools.queries.text_replies import as_bytes

_KINDS = {"step": "function", "sleep": "sleep", "wait_for": "signal"}


def step_kind(step: Step) -> str:
    if step.kind == "gather":
        return counted(step.count, "child", "children")
    return _KINDS.get(step.kind, "unknown")


def wait_end(step: Step, now: int) -> str:
    """Say how long a sleep or a wait for a signal lasts; empty if it has ended."""
    if step.has_ended or not step.until:
        return ""
    verb = "sleeps" if step.kind == "sleep" else "waits at most"
    return f"“{printable(step.name)}” {verb} until {due(step.until, now)}."


def child_of(parent: Parent) -> str:
    place = f"{number(parent.position + 1)} of {number(parent.size)}"
    step, stream = map(printable, as_bytes((parent.step, parent.stream)))
    return f"It is child {place} in the step “{step}” of a job in {stream}."


def join_summary(join: Join) -> str:
    text = f"{number(join.ended)} of {number(join.count)} have"
    if join.has_failed:
        return f"{text} succeeded. Redrive this job or the others, and it continues."
    return f"{text} ended."


def unreadable(steps: Steps, story: EntryStory) -> str:
    """Say why the job's steps cannot be read, if they cannot. Say nothing about a job
    that never waited: most such jobs have no steps."""
    if steps.error and (steps.latest or len(story.attempted) < len(story.history)):
        return f"The job's steps cannot be read: {printable(steps.error.encode())}"
    return ""
