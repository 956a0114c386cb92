"""The page that asks before a queue or its jobs are changed."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from felixresp.client.round_trips import Command
from felixresp.text.escaping import printable, reason_line
from felixresp.text.formatting import counted
from felixresp.tools.display.matches import Match, matches
from felixresp.tools.queries.bulk.filter import Filter
from felixresp.tools.queries.jobs import Job
from felixresp.tools.queries.queues.lookup import QueueGroup
from felixresp.tools.web.links import Link, Value
from felixresp.tools.web.visit import Page
from felixresp.tools.web.widgets.job_rows import Call, call_of


class Example(NamedTuple):
    """What the question shows of a job, which may be too large to keep."""

    call: Call
    reason: str
    matches: Sequence[Match]

    @classmethod
    def of(cls, job: Job, filter_: Filter) -> Example:
        call = call_of(job.id, job.fields)
        return cls(call, reason_line(job.reason), matches(filter_, job))


@dataclass(frozen=True, slots=True, kw_only=True)
class Question:
    key: bytes
    group: bytes | None
    back: Link  # The page that led here.
    title: str
    rows: Sequence[tuple[str, str]]
    route: str  # The route that the form is posted to.
    hidden: Sequence[tuple[str, Value | None]]
    button: str  # Empty if there is nothing to confirm.
    is_destructive: bool = False  # Gets a red button.
    examples: Sequence[Example] = ()
    total: int = 0  # The number of jobs that the examples stand for.
    trial: int = 0  # If set, a second button changes only this many jobs.
    alternative: Link | None = None
    command: Command = ()  # A command that makes the same change in one stream.
    has_partitions: bool = False
    duration: str | None = None  # What the input for a duration holds, if there is one.
    mistake: str = ""  # What is wrong with the input.
    warnings: Sequence[str] = ()  # What the change will not do, despite its input.
    # Back submits the form with ``edit``, so that the page before gets its input again.
    is_editable: bool = False

    @property
    def shows_command(self) -> bool:
        """Tell whether to show the command. A shell would cut a name at a zero byte,
        and so select other jobs."""
        names = (word for word in self.command if isinstance(word, bytes))
        return bool(self.command) and not any(b"\0" in name for name in names)

    def page(self, now: int) -> Page:
        return Page(
            "question.html", {"question": self}, now, 400 if self.mistake else 200
        )


def group_row(queue: QueueGroup, keys: Sequence[bytes]) -> tuple[str, str]:
    partitions = f", in {counted(len(keys), 'partition')}" if len(keys) > 1 else ""
    return "Group", f"{printable(queue.group)} on {printable(queue.key)}{partitions}"
