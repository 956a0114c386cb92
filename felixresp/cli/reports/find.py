"""``felixresp find``: search all queues for a job's ID, name or text."""

from __future__ import annotations

import os
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator, Sequence
from dataclasses import asdict

from felixresp.argument_types import non_blank
from felixresp.cli.admin.invocation import describe, perform
from felixresp.cli.failures import Parser, note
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
from felixresp.text.formatting import timestamp
from felixresp.tools.display import reports
from felixresp.tools.display.databases import database_lines
from felixresp.tools.display.hints import hint
from felixresp.tools.display.history import history_note
from felixresp.tools.display.jobs import content, progress
from felixresp.tools.display.matches import HOW_STORED, match_of
from felixresp.tools.display.search import (
    LIMITS,
    NOT_FOUND,
    gaps,
    result_title,
    search_summary,
    some_queues,
    without_history,
)
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.history import history_without
from felixresp.tools.queries.jobs import SUCCEEDED
from felixresp.tools.queries.reports.databases import (
    other_databases,
)
from felixresp.tools.queries.reports.search import looks_like_job_id
from felixresp.tools.queries.reports.text_search import QUEUE_ROWS, TextSearch
from felixresp.tools.queries.reports.word_search import (
    EVERYTHING,
    IDS,
    IDS_AND_NAMES,
    WordSearch,
)

_DESCRIPTION = (
    "Search all queues for a job by its job ID, its entry ID or its ticket, and show"
    " its result or error if it has one. If no ID matches and the word does not look"
    " like one, search for a job enqueued with once=WORD. The exit status is 1 if"
    " nothing is found."
)
_EPILOG = """
examples:
  felixresp find 01a29bd4c552e0a1b6f3d98c47e25a10
  felixresp find order-17 --json
  felixresp find --text ann@example.com
"""
_COUNT = 1000
_HINTS_MAX = 10


def parser() -> ArgumentParser:
    command = describe(Parser(prog="felixresp find"), _DESCRIPTION, _EPILOG)
    command.add_argument(
        "id", type=non_blank, help="job ID, entry ID, ticket or once= name"
    )
    command.add_argument(
        "--text",
        action="store_true",
        help="also search names, and the text of arguments, errors and results;"
        " case matters",
    )
    return command


def run(argv: Sequence[str]) -> int:
    return perform(_run, parse_with_server(parser(), argv))


def _run(server: Client, args: Namespace) -> int:
    word = os.fsencode(args.id)
    scope = IDS if looks_like_job_id(word) else IDS_AND_NAMES
    search = WordSearch(
        word, _COUNT, EVERYTHING if args.text else scope, thorough=args.text
    )
    while not search.is_done:
        server.run(search.step())

    is_found = bool(search.jobs or search.results)
    others = [] if is_found else server.run(other_databases())

    if args.json:
        results = [asdict(one) | {"status": one.status} for one in search.results]
        found = {"jobs": search.jobs, "results": results, "other_databases": others}
        print(
            json_line(found, complete=search.is_whole, shards_down=search.shards_down)
        )
    else:
        elsewhere = database_lines(others, "find", word, text=args.text)
        print(*_lines(Terminal(), search), *elsewhere, sep="\n")
        if search.ids and (
            text := history_note(server.run(history_without(search.ids)))
        ):
            print(f"\n{text}")

    note(*_notes(search))
    return 0 if is_found else 1


def _notes(search: WordSearch) -> Iterator[str]:
    """Say where the search has not looked."""
    yield from gaps(search)
    if search.text:
        yield from _text_notes(search.word, search.text)
        if not search.jobs:
            yield HOW_STORED
    elif not search.has_id:
        what = "Arguments" if search.names else "Names and arguments"
        yield f"{what} were not searched: {hint('find', search.word, text=True)}"
        if not search.jobs:
            yield "Jobs in lists are never searched."


def _text_notes(word: bytes, text: TextSearch) -> Iterator[str]:
    queues = text.queues.values()
    crowded = [one for one in queues if one.more_in]
    for one in crowded[:_HINTS_MAX]:
        names = (one.name, one.more_of) if one.more_of else (one.name,)
        state = {"state": SUCCEEDED} if one.more_in == SUCCEEDED else {}
        command = hint("jobs list", *names, database=None, text=word, **state)
        yield f"More than {QUEUE_ROWS} jobs match in {printable(one.name)}: {command}"
    if others := crowded[_HINTS_MAX:]:
        yield f"More also match in {some_queues(others)}."

    if unfinished := [one for one in queues if one.scans_left]:
        yield f"The search stopped before the end of {some_queues(unfinished)}."

    yield from without_history(queues)
    if with_history := [one for one in queues if one.history_ms]:
        shortest = max(with_history, key=lambda one: one.history_ms)
        since = timestamp(shortest.history_ms, text.now)
        name = printable(shortest.name)
        yield f"The shortest history, of {name}, goes back to {since} UTC."
    yield LIMITS


def _lines(terminal: Terminal, search: WordSearch) -> Iterator[str]:
    yield f"{search_summary(search)}."
    if search.cursor and search.shards_down:
        yield f"{reports.shards_down(search.shards_down)} Try again later."
    elif search.cursor:
        what = "have this ID" if search.has_id else "match"
        yield f"The search stopped there: more jobs may {what}."
    elif not (search.jobs or search.results):
        yield from terminal.paragraph(NOT_FOUND)

    if search.jobs:
        yield ""
        yield from _table(terminal, search)

    for result in search.results:
        kind, text = result.content()
        yield f"\n{terminal.paint(result_title(result), BOLD)}"
        if kind == "error":
            yield reason_text(text)
        elif result.status != "CANCELLED":
            yield from value_lines(text)
        if result.size > len(result.value):
            yield f"… of {result.size:,} bytes in {printable(result.result_key)}"


def _table(terminal: Terminal, search: WordSearch) -> Iterator[str]:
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

    if search.with_text:
        columns.append(Column("Found in", is_name=True))
        places = ["ID or name"] * len(search.exact) + [
            str(match_of(search.word, one.job.fields, one.job.reason))
            for one in search.with_text
        ]
        for row, place in zip(rows, places, strict=True):
            row.append(place)
    return terminal.table(columns, rows)
