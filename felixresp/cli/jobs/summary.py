"""``felixresp jobs summary``: the jobs in one state, by task and reason."""

from __future__ import annotations

from argparse import Namespace
from collections.abc import Iterator, Sequence

from felixresp.cli.admin.invocation import Subparsers, describe
from felixresp.cli.admin.queue_argument import add_queue, named_queue, queue_name
from felixresp.cli.jobs.filters import add_filters, explain_no_match, read_filter
from felixresp.cli.output.json_text import json_line
from felixresp.cli.output.table import Column
from felixresp.cli.output.terminal import Terminal
from felixresp.text.escaping import printable
from felixresp.text.formatting import counted, number, timestamp
from felixresp.tools.display.explanations import pattern_line
from felixresp.tools.display.keys import with_key
from felixresp.tools.queries.bulk.action import STATES_OF
from felixresp.tools.queries.bulk.survey import Group, Summary, Survey
from felixresp.tools.queries.connection import Client

_DESCRIPTION = (
    "Count the retrying jobs of a queue by task and by the pattern of their reasons, or"
    " those in another state."
)
_EPILOG = """
examples:
  felixresp jobs summary mail
  felixresp jobs summary mail --state scheduled

With --json, each group is one line.
"""
_SHOWN = 50


def add_parser(commands: Subparsers) -> None:
    command = commands.add_parser("summary", help="count jobs by task and reason")
    describe(command, _DESCRIPTION, _EPILOG)
    add_queue(command)
    command.add_argument(
        "--state",
        choices=STATES_OF["cancel"],
        default="retrying",
        help="default: retrying",
    )
    add_filters(command)
    command.set_defaults(act=_run)


def complete(server: Client, survey: Survey) -> None:
    terminal = Terminal()
    while not survey.is_done:
        server.run(survey.step())
        terminal.show_progress(f"{number(survey.count)} counted")
    terminal.show_progress("")


def _run(server: Client, args: Namespace) -> int:
    queue = named_queue(server, args)
    summary = Summary(queue.keys, queue.group, [args.state], read_filter(args))
    complete(server, summary)

    if args.json:
        for group in summary.groups:
            print(json_line(group))
        return 0

    jobs = counted(summary.count, f"{args.state} job")
    print(f"{jobs}{with_key(args.job_key)} in {queue_name(queue)}")
    if not (groups := summary.groups[:_SHOWN]):
        explain_no_match(summary.filter)
        return 0

    print("", *_table(groups, args.state, queue.now), sep="\n")
    if others := summary.count - sum(one.count for one in groups):
        print(f"{number(others)} more are in other groups: filter with --text.")
    return 0


def _table(groups: Sequence[Group], state: str, now: int) -> Iterator[str]:
    columns = [
        Column("Jobs"),
        Column("Task", is_name=True),
        Column("First due (UTC)" if state == "scheduled" else "Since (UTC)"),
    ]
    has_reasons = state == "retrying" or any(one.pattern for one in groups)
    if has_reasons:
        columns += Column("Pattern", is_name=True), Column("Reason", is_name=True)

    rows = []
    for group in groups:
        row = [
            number(group.count),
            printable(group.task) or "-",
            timestamp(group.first, now) if group.first else "-",
        ]
        if has_reasons:
            row += group.pattern_id, pattern_line(group) or "No reason given"
        rows.append(row)
    return Terminal().table(columns, rows)
