"""``felixresp tasks``: show which tasks fail or are slow, and since when."""

from __future__ import annotations

from argparse import ArgumentParser, Namespace
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace

from felixresp.argument_types import LAST_WINS, non_empty_bytes
from felixresp.cli.admin import invocation
from felixresp.cli.admin.missing_queue import elsewhere
from felixresp.cli.failures import Parser
from felixresp.cli.output.json_text import json_line
from felixresp.cli.output.table import Column
from felixresp.cli.output.terminal import BOLD, RED, Terminal
from felixresp.cli.server_argument import parse_with_server
from felixresp.client.errors import FatalError, ReplyError
from felixresp.diagnosis.notes import ONE_BY_ONE
from felixresp.diagnosis.remedies import release_suspects
from felixresp.text.formatting import number
from felixresp.tools.display import task_stats as wording
from felixresp.tools.display.hints import hint, remedy_line
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.reports.task_stats import (
    NO_TASKS,
    SORTS,
    TaskRow,
    Tasks,
    by_period,
    failed_names,
    failed_request,
    read_tasks,
    tasks_request,
)

_DESCRIPTION = (
    "Show which tasks fail, since when and why. Then list each task's jobs of the last"
    " day, with their run time and wait."
)
_EPILOG = """
examples:
  felixresp tasks
  felixresp tasks mail --sort run-p99
  felixresp tasks mail --task shop.send --json

Exits with status 0 if no task is failing, 3 if one is,
and 1 if the server is unreachable or refuses the request.
"""
_EXIT_FAILING = 3
_OUTAGES_MAX, _OUTAGES_BRIEF = 7, 3
# On a terminal with fewer lines, several outages would push the queues off the screen.
_LINES_MIN = 50
_HOURS, _BARS = 24, " ▁▂▃▄▅▆▇█"


def parser() -> ArgumentParser:
    command = Parser(prog="felixresp tasks")
    invocation.describe(command, _DESCRIPTION, _EPILOG)
    command.add_argument(
        "queue", nargs="?", type=non_empty_bytes, help="only the tasks of this queue"
    )
    command.add_argument(
        "--task",
        type=non_empty_bytes,
        metavar="NAME",
        help="only the task of this name",
    )
    command.add_argument(
        "--sort",
        action=LAST_WINS,
        choices=SORTS,
        default="failing",
        metavar="COLUMN",
        help=f"column to sort by: {', '.join(SORTS)} (default: failing)",
    )
    command.add_argument(
        "--count",
        action=LAST_WINS,
        type=int,
        default=20,
        metavar="N",
        help="number of tasks to list (default: 20)",
    )
    return command


def run(argv: Sequence[str]) -> int:
    return invocation.perform(_run, parse_with_server(parser(), argv))


def _run(server: Client, args: Namespace) -> int:
    if args.count < 1:
        msg = "--count must be 1 or more"
        raise FatalError(msg)

    names = () if args.task is None else (args.task,)
    found = read_tasks(server.ask(*tasks_request(args.queue, *names)), args.sort)

    if args.json:
        shown = replace(found, rows=found.rows[: args.count])
        print(json_line(shown, matching=len(found.rows)))
    else:
        print(*_lines(Terminal(), found, args.queue, args.count), sep="\n")
        if not found.rows:
            for line in elsewhere(server, "tasks", args.queue):
                print(line)
    return _EXIT_FAILING if found.is_alarming else 0


def _lines(
    terminal: Terminal, found: Tasks, queue: bytes | None, count: int
) -> Iterator[str]:
    headline = terminal.paint(f"{wording.tasks_headline(found, queue)}.", BOLD)
    yield f"{headline} {wording.tasks_period(found)}"
    if not found.failing:
        tool = hint("explain", queue) if queue else hint("queues", sort="retrying")
        yield f"{wording.EARLIER}: {tool}"
    yield ""

    if not found.rows:
        yield wording.HOW_COUNTED
        return

    for row in found.outages[:_OUTAGES_MAX]:
        yield from _outage(terminal, row, found.now)
        yield ""

    columns = [
        Column("Task", is_name=True),
        Column("Queue", is_name=True),
        *map(Column, ("Done", "Failed", "Dead")),
        Column("Run p50", drop_order=1),
        Column("Run p99"),
        Column("Wait p50", drop_order=2),
        Column("Wait p99"),
        Column("Failures by hour", drop_order=3),
    ]
    rows = [_cells(row, found.now) for row in found.rows[:count]]
    yield from terminal.table(columns, rows)
    if len(found.rows) > count:
        yield f"There are {number(len(found.rows) - count)} more: raise --count."


def failed_tasks(server: Client, queue: bytes | None = None) -> Tasks:
    """Return the tasks with failures, for other commands. Return none if the user may
    not run XTASKS."""
    with suppress(ReplyError):
        if names := failed_names(server.ask(*failed_request(queue))):
            return read_tasks(server.ask(*tasks_request(queue, *names)))
    return NO_TASKS


def outage_lines(
    terminal: Terminal, rows: Sequence[TaskRow], now: int
) -> Iterator[str]:
    """Yield the first outages for other commands, and a hint on how to see the rest."""
    is_low = terminal.is_tty and terminal.lines < _LINES_MIN
    count = 1 if is_low else _OUTAGES_BRIEF
    for row in rows[:count]:
        yield ""
        yield from _outage(terminal, row, now)
    if len(rows) > count:
        yield f"and {number(len(rows) - count)} more: {hint('tasks')}"


def _outage(terminal: Terminal, row: TaskRow, now: int) -> Iterator[str]:
    style = RED if row.is_failing else ""
    period = terminal.paint(wording.outage_period(row, now), style)
    yield f"{period}: {wording.task_name(row)} in {wording.task_queue(row)}"
    yield from terminal.paragraph(wording.outage_size(row, now))
    yield from terminal.paragraph(wording.task_reason(row))

    if row.queue and row.group and not row.is_cut:
        # These jobs are suspected of crashing workers. They are not in backoff, so
        # `jobs run` would not help.
        if row.suspects_in:
            yield f"  Its jobs {ONE_BY_ONE}."
            yield f"  {remedy_line(release_suspects(row.suspects_in, row.group))}"
        elif row.failed > row.dead:
            yield f"  Retry now: {_for_task('jobs run', row)}"
        if row.dead:
            yield f"  Retry dead letters: {_for_task('dead redrive', row)}"


def _for_task(command: str, row: TaskRow) -> str:
    names = row.queue or b"", row.group or b""
    if row.task:
        return hint(command, *names, task=row.task)
    return hint(command, *names, no_task=True)


def _cells(row: TaskRow, now: int) -> Sequence[str]:
    hours = by_period(row.failed_by_minute, now, 60, _HOURS)
    top = max(*hours, 1)
    return [
        wording.task_name(row),
        wording.task_queue(row),
        *map(number, (row.done, row.failed, row.dead)),
        *map(wording.duration, row.run + row.wait),
        "".join(_BARS[-(-count * (len(_BARS) - 1) // top)] for count in hours),
    ]
