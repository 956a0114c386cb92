"""``felixresp cron``: list the cron schedules of all queues, or run one now."""

from __future__ import annotations

import os
import sys
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator, Mapping, Sequence

from felixresp.argument_types import non_blank, non_empty_bytes
from felixresp.cli.admin.confirmation import add_yes, confirmed
from felixresp.cli.admin.invocation import describe, run_nested
from felixresp.cli.admin.missing_queue import (
    elsewhere,
    require_stream,
)
from felixresp.cli.failures import Parser
from felixresp.cli.output.json_text import json_line
from felixresp.cli.output.table import Column
from felixresp.cli.output.terminal import Terminal
from felixresp.client.errors import FatalError
from felixresp.job_format import queue_of
from felixresp.text.escaping import printable, shell_quoted
from felixresp.tools.display import reports
from felixresp.tools.display.hints import hint
from felixresp.tools.display.jobs import content
from felixresp.tools.display.matches import HOW_STORED
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.reports.cron import CronRow, cron_request, read_cron_page

_LIST = "List the cron schedules of all queues, with their last and next runs."
_LIST_EPILOG = """
examples:
  felixresp cron
  felixresp cron mail
  felixresp cron list --text report --json

With --json, each schedule is one line.
"""
_RUN = "Enqueue a cron schedule's job now. The schedule's next run stays as it is."
_RUN_EPILOG = """
examples:
  felixresp cron run reports shop.daily_report
  felixresp cron run mail digest --yes
"""
_PAGE, _NAMES_SHOWN = 500, 10
_FAILED = {"dead": "Died: ", "retrying": "Retrying: "}
_COLUMNS = (
    Column("Queue", is_name=True),
    Column("Schedule", is_name=True),
    Column("Line", is_name=True, drop_order=1),
    Column("Last run (UTC)", is_name=True),
    Column("Next run (UTC)", is_name=True),
    Column("Job", is_name=True, drop_order=2),
)


def parser() -> ArgumentParser:
    return _parsers()[0]


def _parsers() -> tuple[ArgumentParser, Mapping[str, ArgumentParser]]:
    top = Parser(
        prog="felixresp cron",
        description="List cron schedules, or run one now. 'felixresp cron QUEUE' is"
        " short for 'felixresp cron list QUEUE'.",
    )
    commands = top.add_subparsers(required=True, metavar="COMMAND")

    command = commands.add_parser("list", help="list all schedules (the default)")
    describe(command, _LIST, _LIST_EPILOG)
    command.add_argument(
        "queue",
        nargs="?",
        type=non_empty_bytes,
        help="only the schedules of this queue",
    )
    text = "only schedules with this in their queue, name or fields"
    command.add_argument("--text", type=non_empty_bytes, help=text)
    command.set_defaults(act=_list)

    command = commands.add_parser("run", help="enqueue a schedule's job now")
    describe(command, _RUN, _RUN_EPILOG)
    command.add_argument("key", metavar="queue", help="name of the queue")
    command.add_argument(
        "name", type=non_blank, help="name of the schedule, or of its task"
    )
    add_yes(command)
    command.set_defaults(act=_run)

    return top, commands.choices


def run(argv: Sequence[str]) -> int:
    top, commands = _parsers()
    if not argv or argv[0] not in (*commands, "-h", "--help"):
        argv = ["list", *argv]
    return run_nested(top, commands, argv)


def _schedules(server: Client, text: bytes) -> tuple[list[CronRow], int]:
    """Return all schedules that match the text, and the server's time."""
    rows, start, down = list[CronRow](), (b"", b""), 0
    while True:
        page = read_cron_page(server.ask(*cron_request(start, _PAGE, text)), _PAGE)
        rows += page.schedules
        down = max(down, page.shards_down)
        if page.following is None:
            break
        start = page.following.key, page.following.name
    if down:
        print(reports.shards_down(down), file=sys.stderr)
    return rows, page.now


def _of_queue(rows: Sequence[CronRow], queue: bytes) -> list[CronRow]:
    return [row for row in rows if queue in (row.key, queue_of(row.key))]


def _list(server: Client, args: Namespace) -> int:
    rows, now = _schedules(server, args.text or b"")
    if args.queue is not None:
        rows = _of_queue(rows, args.queue)
        if not rows:
            require_stream(server, args.queue, "it has no cron schedules")

    if args.json:
        for row in rows:
            print(json_line(row))
    elif rows:
        print(*_table(rows, now), *_failures(rows), sep="\n")
    else:
        where = f" in {printable(args.queue)}" if args.queue else ""
        print(f"No cron schedules{' match' if args.text else ''}{where}.")
        if args.text:
            print(HOW_STORED)
        for line in elsewhere(server, "cron", args.queue):
            print(line)
    return 0


def _table(rows: Sequence[CronRow], now: int) -> Iterator[str]:
    cells = [
        [
            reports.queue_name(row.key),
            reports.schedule_name(row),
            printable(b"%b %b" % (row.line, row.tz)),
            _FAILED.get(row.last_state, "") + reports.last_run(row, now),
            reports.next_run(row, now),
            content(row.fields),
        ]
        for row in rows
    ]
    return Terminal().table(_COLUMNS, cells)


def _failures(rows: Sequence[CronRow]) -> Iterator[str]:
    """Yield why the last runs have failed, the dead ones first."""
    failed = [row for row in rows if row.last_state]
    for row in sorted(failed, key=lambda row: row.last_state != "dead")[:_NAMES_SHOWN]:
        yield f"\n{reports.schedule_name(row)} in {reports.queue_name(row.key)}"
        yield f"  {reports.last_failure(row)}"
        yield f"  Details: {hint('explain', row.key, row.last_group, row.last_id)}"
    if len(failed) > _NAMES_SHOWN:
        yield f"\nand {len(failed) - _NAMES_SHOWN:,} more: name a queue, or use --text"


def _run(server: Client, args: Namespace) -> int:
    key, name = os.fsencode(args.key), os.fsencode(args.name)
    rows, now = _schedules(server, name)
    row = _named_schedule(_of_queue(rows, key), key, name)

    if not (args.yes or args.json):
        print(*_table([row], now), reports.run_effect(row, now), sep="\n")
    if not confirmed("Run this schedule now?", args):
        print("Nothing was changed.")
        return 1

    entry_id = server.ask("XCRON", "RUN", row.key, row.name)
    if entry_id is None:
        msg = "nothing was changed: the schedule has been deleted"
        raise FatalError(msg)

    job_id = row.job_id(entry_id)
    found = {"key": row.key, "id": entry_id, "job_id": job_id}
    print(json_line(found) if args.json else f"Enqueued job {printable(job_id)}.")
    return 0


def _named_schedule(rows: Sequence[CronRow], key: bytes, name: bytes) -> CronRow:
    """Return the one schedule with this name, or else with this task. Raises FatalError
    if there is none, or several."""
    found = [row for row in rows if row.name == name] or [
        row for row in rows if (b"task", name) in row.fields
    ]
    if len(found) == 1:
        return found[0]

    msg = f"{printable(key)} has no cron schedule {printable(name)}"
    msg += f": see {hint('cron list')}"
    if found:
        names = (
            f"{shell_quoted(r.key)} {shell_quoted(r.name)}"
            for r in found[:_NAMES_SHOWN]
        )
        msg = f"name one of the schedules: {', '.join(names)}"
    raise FatalError(msg)
