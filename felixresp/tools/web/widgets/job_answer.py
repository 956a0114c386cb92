"""The answer at the top of a job's page: why it waits or died, and with which error."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from felixresp.text.escaping import printable, reason_line, reason_text
from felixresp.text.formatting import age, counted, number
from felixresp.tools.display.attempts import deliveries
from felixresp.tools.display.explanations import entry_state
from felixresp.tools.queries.details import Description, EntryStory, Letter
from felixresp.tools.queries.steps import Child, Steps
from felixresp.tools.web.widgets.timeline import Row

_ROW_COLUMNS = 100  # The columns of an error that a row shows even on a phone.


class Error(NamedTuple):
    line: str
    whole: str  # Empty if the line has it all.


class Answer(NamedTuple):
    label: str  # The label of the job's state.
    headline: str
    text: str
    error: Error
    child: Child | None  # A child that is dead or retrying.


def job_answer(
    story: EntryStory,
    letter: Letter | None,
    group: Description,
    steps: Steps,
    now: int,
    *,
    has_tickets: bool,
) -> Answer:
    reason, trimmed = _split_off_reason(story, steps)
    attempts_max = int(group.settings.get("max-attempts", 0))
    label, text = entry_state(
        trimmed, letter, attempts_max, now, group.blocked_by, has_tickets=has_tickets
    )
    headline = _headline(label, story, letter, group, steps, now)

    if letter and letter.redriven:
        text += f" It was redriven {counted(letter.redriven, 'time')} before."
    elif deliveries(story)[0]:
        text += " It was a dead letter before, and was redriven."

    children = steps.join.children if steps.join else ()
    failing = (one for one in children if one.job.state in ("dead", "retrying"))
    if child := next(failing, None):
        text += f" Child {number(child.position + 1)} is {child.job.state}."

    return Answer(label, headline, text, _error(reason), child)


def _split_off_reason(story: EntryStory, steps: Steps) -> tuple[bytes, EntryStory]:
    """Return the reason to show as the error, and the story to build sentences from.

    That story lacks a reason which the error or the headline already gives.
    """
    reason, trimmed = b"", story
    if story.state == "dead":
        reason, trimmed = story.last_reason, replace(story, last_reason=b"")
    elif story.state == "suspended" and _waits_for(steps):
        trimmed = replace(story, history=())
    elif story.state in ("delayed", "owed") and story.history:
        last, trimmed = story.history[-1], replace(story, history=())
        reason = b"" if last.ended in ("silent", "suspend") else last.reason
    return reason, trimmed


def _headline(
    label: str,
    story: EntryStory,
    letter: Letter | None,
    group: Description,
    steps: Steps,
    now: int,
) -> str:
    when = f"in {age(story.until - now)}" if story.until >= now + 1000 else "now"
    if label == "Suspended":
        return _waits_for(steps) or f"Suspended, next check {when}"
    if label == "Dead" and steps.join and steps.join.has_failed:
        return f"Dead, because a child of “{printable(steps.join.step)}” failed"
    if label == "Dead" and story.attempts:
        since = " since its last redrive" if letter and letter.redriven else ""
        return f"Dead after {counted(story.attempts, 'attempt')}{since}"
    if label == "Waiting" and "paused" in group.blocked_by:
        return "Waiting, because the queue is paused"
    if label == "Running" and story.disconnected:
        return f"Held by {printable(story.consumer)}, which is not connected"

    return {
        "Scheduled": f"Due {when}",
        "Waiting": "Waiting to be delivered",
        "Running": f"Running on {printable(story.consumer)}",
        "Cancelling": "Cancelled, but still running",
        "Retrying": f"Next attempt {when}",
    }.get(label, label)


def _waits_for(steps: Steps) -> str:
    """Name the open step of a suspended job; empty if it waits in none."""
    if (join := steps.join) and join.ended < join.count:
        open_ = (
            f"{number(join.count - join.ended)} of the {number(join.count)} children"
        )
        which = open_ if join.count > 1 else "the child"
        return f"Waiting for {which} of “{printable(join.step)}”"
    verbs = {"sleep": "Sleeping in", "wait_for": "Waiting for the signal"}
    for step in reversed(steps.latest):
        if step.kind in verbs and not step.has_ended:
            return f"{verbs[step.kind]} “{printable(step.name)}”"
    return ""


def _error(reason: bytes) -> Error:
    line, whole = reason_line(reason), reason_text(reason)
    return Error(line, "" if whole.strip() == line else whole)


def whole_errors(
    rows: Sequence[Row], story: EntryStory, shown: Error
) -> list[tuple[str, str]]:
    """Return the errors of which the timeline has only a part, newest first, each with
    its row's title. None repeats another, or the one that is ``shown``."""
    reasons = [(row.title, row.reason) for row in reversed(rows)]
    titles: dict[str, str] = {}
    for title, reason in (*reasons, ("Last failure", story.last_reason)):
        line, whole = _error(reason)
        whole = whole or (line if len(line) > _ROW_COLUMNS else "")
        if whole not in ("", *shown):
            titles.setdefault(whole, title)
    return [(title, whole) for whole, title in titles.items()]
