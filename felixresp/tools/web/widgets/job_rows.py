"""What a row of a list says about a job."""

from __future__ import annotations

from typing import NamedTuple

from markupsafe import Markup

from felixresp.text.escaping import printable, reason_line, truncate
from felixresp.text.formatting import age, timestamp
from felixresp.tools.display.explanations import enqueued_at
from felixresp.tools.display.scheduling import preview
from felixresp.tools.display.task_calls import call_parts
from felixresp.tools.queries.jobs import SUCCEEDED, Fields, Job

_COLUMNS = 400
# The browser cuts long lines, but shows this many columns even on a phone.
_VISIBLE_COLUMNS = 30


class Call(NamedTuple):
    """A job's task, arguments and name for ``once``, all escaped. For a job without a
    task, its entry ID and the start of its fields."""

    title: str
    arguments: str
    name: str = ""

    def shows(self, text: bytes) -> bool:
        """Whether the text is sure to be seen in the row."""
        lines = self.title, self.arguments, self.name
        return any(printable(text) in line[:_VISIBLE_COLUMNS] for line in lines)


class When(NamedTuple):
    """The time that matters most in a job's state."""

    label: str  # As "Next attempt".
    span: str  # As "in 38 s".
    clock: str = ""  # As "14:32:48".


def call_of(id_: bytes, fields: Fields) -> Call:
    parts = call_parts(fields, _COLUMNS)
    if parts is None:
        return Call(printable(id_), preview(fields, _COLUMNS))
    name = next((value for field, value in fields if field == b"once"), b"")
    return Call(*(truncate(text, _COLUMNS) for text in (*parts, printable(name))))


def detail(job: Job) -> str:
    """Return the second line of a job's row: its result, its worker or its reason."""
    if job.state == SUCCEEDED:
        result = job.field(b"result")
        is_given = result not in (b"", b"null")
        return f"Result: {truncate(printable(result), _COLUMNS)}" if is_given else ""
    if job.state == "cancelling":
        return f"Cancelling on {printable(job.consumer)}"
    if job.state == "running":
        failure = f", after {reason_line(job.reason)}" if job.reason else ""
        return f"On {printable(job.consumer)}{failure}"
    return reason_line(job.reason)


def when(job: Job, now: int) -> When:
    until = {"scheduled": "Due", "retrying": "Next attempt", "suspended": "Next check"}
    if job.state in until:
        left_ms = job.until - now
        span = f"in {age(left_ms)}" if left_ms >= 1000 else "now"
        return When(until[job.state], span, timestamp(job.until, now))
    if job.state in ("running", "cancelling"):
        return When("Started", *_ago(job.since, now))
    if job.state in ("dead", SUCCEEDED) and job.since:
        label = "Failed" if job.state == "dead" else "Finished"
        return When(label, *_ago(job.since, now))
    if enqueued_ms := enqueued_at(job.id, now):
        return When("Enqueued", *_ago(enqueued_ms, now))
    return When("Enqueued", "time unknown")


def _ago(ms: int, now: int) -> tuple[str, str]:
    return f"{age(now - ms, 1)} ago", timestamp(ms, now)


def marked(line: str, text: bytes | None) -> Markup:
    """Escape the line for HTML, and mark each place where it has the text."""
    if not text:
        return Markup.escape(line)
    sought = printable(text)
    return Markup("<mark>{}</mark>").format(sought).join(line.split(sought))
