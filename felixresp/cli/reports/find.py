"""``felixresp find``: search all queues for a job's ID, and for its result."""

from __future__ import annotations

import os
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator, Sequence
from dataclasses import asdict

from felixresp.cli.admin.invocation import describe, perform
from felixresp.cli.failures import Parser
from felixresp.cli.output.json_text import json_line
from felixresp.cli.output.table import Column
from felixresp.cli.output.terminal import BOLD, Terminal
from felixresp.cli.server_argument import parse_with_server
from felixresp.text.escaping import (
    printable,
    reason_line,
    reason_text,
    value_lines,
)
from felixresp.tools.display import reports
from felixresp.tools.display.databases import database_lines
from felixresp.tools.display.history import history_note
from felixresp.tools.display.jobs import content, progress
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.history import history_without
from felixresp.tools.queries.reports.databases import (
    other_databases,
)
from felixresp.tools.queries.reports.search import JobSearch

_DESCRIPTION = (
    "Search all queues for a job by its own ID, its entry ID or its ticket, and show"
    " its result or error if it has one. The exit status is 1 if nothing is found."
)
_EPILOG = """
examples:
  felixresp find 01a29bd4c552e0a1b6f3d98c47e25a10
  felixresp find order-17 --json
"""
_COUNT = 1000


def parser() -> ArgumentParser:
    command = describe(Parser(prog="felixresp find"), _DESCRIPTION, _EPILOG)
    command.add_argument("id", help="the job's own ID, its entry ID or its ticket")
    return command


def run(argv: Sequence[str]) -> int:
    return perform(_run, parse_with_server(parser(), argv))


def _run(server: Client, args: Namespace) -> int:
    search = JobSearch(os.fsencode(args.id), _COUNT)
    while not search.is_done:
        server.run(search.step())
    is_found = bool(search.jobs or search.results)
    others = [] if is_found else server.run(other_databases())
    if args.json:
        results = [asdict(one) | {"status": one.status} for one in search.results]
        found = {"jobs": search.jobs, "results": results, "other_databases": others}
        print(
            json_line(found, complete=not search.cursor, shards_down=search.shards_down)
        )
    else:
        elsewhere = database_lines(others, "find", os.fsencode(args.id))
        print(*_lines(Terminal(), search), *elsewhere, sep="\n")
        if note := history_note(server.run(history_without(search))):
            print(f"\n{note}")
    return 0 if is_found else 1


def _lines(terminal: Terminal, search: JobSearch) -> Iterator[str]:
    yield f"{reports.search_summary(search)}."
    if search.cursor and search.shards_down:
        yield f"{reports.shards_down(search.shards_down)} Try again later."
    elif search.cursor:
        yield "The search stopped there: more jobs may have this ID."
    elif not (search.jobs or search.results):
        yield from terminal.paragraph(reports.NOT_FOUND)
        yield from terminal.paragraph(
            "This finds only IDs. For an argument, use --text of jobs list."
        )
    if search.jobs:
        yield ""
        yield from _table(terminal, search)
    for result in search.results:
        kind, text = result.content()
        yield f"\n{terminal.paint(reports.result_title(result), BOLD)}"
        if kind == "error":
            yield reason_text(text)
        elif result.status != "CANCELLED":
            yield from value_lines(text)
        if result.size > len(result.value):
            yield f"… of {result.size:,} bytes in {printable(result.result_key)}"


def _table(terminal: Terminal, search: JobSearch) -> Iterator[str]:
    columns = [
        Column("Queue", is_name=True),
        Column("Group", is_name=True, drop_order=3),
        Column("Entry"),
        Column("State", is_name=True),
        Column("When (UTC)", is_name=True, drop_order=2),
        Column("Job", is_name=True),
    ]
    rows = [
        [
            reports.queue_name(one.key),
            printable(one.group or b""),
            printable(one.job.id),
            one.job.state,
            progress(one.job, search.now),
            content(one.job.fields),
        ]
        for one in search.jobs
    ]
    if any(one.job.reason for one in search.jobs):
        columns.append(Column("Reason", is_name=True, drop_order=1))
        for row, one in zip(rows, search.jobs, strict=True):
            row.append(reason_line(one.job.reason))
    return terminal.table(columns, rows)
