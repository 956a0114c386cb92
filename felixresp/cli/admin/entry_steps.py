"""The lines on a job's parent, progress, steps and children."""

from __future__ import annotations

from collections.abc import Iterator

from felixresp.cli.output.table import Column
from felixresp.cli.output.terminal import Terminal
from felixresp.client.step_format import Parent
from felixresp.text.escaping import printable, reason_line
from felixresp.text.formatting import counted, number, timestamp
from felixresp.tools.display.hints import hint
from felixresp.tools.display.jobs import content
from felixresp.tools.display.steps import child_of, join_summary, step_kind, wait_end
from felixresp.tools.queries.steps import GROUP, Join, Step, Steps


def parent_lines(terminal: Terminal, parent: Parent | None) -> Iterator[str]:
    if parent:
        show = hint("jobs show", parent.stream, GROUP, parent.entry_id)
        yield ""
        yield from terminal.paragraph(child_of(parent))
        yield f"Its parent: {show}"


def children_hint(job_id: bytes) -> str:
    return f"Search for its children: {hint('find', job_id, text=True)}"


def step_lines(terminal: Terminal, steps: Steps, now: int) -> Iterator[str]:
    yield from parent_lines(terminal, steps.parent)
    if steps.progress:
        yield ""
        yield from terminal.paragraph(f"Progress: {printable(steps.progress)}")

    if steps.latest:
        columns = [
            Column(name, is_name=True) for name in ("Step", "Kind", "Reached", "Ended")
        ]
        rows = [
            (
                printable(one.name),
                step_kind(one),
                timestamp(one.at, now),
                _ended(one),
            )
            for one in steps.latest
        ]
        yield ""
        yield from terminal.table(columns, rows)
        if more := steps.count - len(rows):
            yield f"and {counted(more, 'earlier step')}"

    for step in steps.latest:
        if text := wait_end(step, now):
            yield text
        if step.error is not None:
            yield f"“{printable(step.name)}” failed: {reason_line(step.error)}"

    if steps.join:
        yield ""
        yield from _children(terminal, steps.join)
    if steps.may_have_children:
        yield children_hint(steps.job_id)


def _ended(step: Step) -> str:
    if step.error is not None:
        return "failed"
    return "yes" if step.has_ended else "no"


def _children(terminal: Terminal, join: Join) -> Iterator[str]:
    title = f"Children of “{printable(join.step)}”"
    yield from terminal.paragraph(f"{title}: {join_summary(join)}")

    names = "Queue", "Entry", "State", "Job", "Reason"
    columns = [
        Column("Child"),
        *(Column(name, is_name=name != "Entry") for name in names),
    ]
    rows = [
        (
            number(one.position + 1),
            printable(one.stream),
            printable(one.job.id),
            one.job.state,
            content(one.job.fields),
            reason_line(one.job.reason),
        )
        for one in join.children
    ]
    if rows:
        yield from terminal.table(columns, rows)
