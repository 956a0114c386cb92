"""``felixresp dead list``: list dead letters and their failure reasons."""

from __future__ import annotations

from argparse import Namespace
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import chain

from felixresp.argument_types import LAST_WINS, non_blank
from felixresp.cli.admin.dead.filters import add_filters, read_filter, server_time
from felixresp.cli.admin.dead.tables import letter_lines, reason_lines
from felixresp.cli.admin.invocation import Subparsers, describe
from felixresp.cli.admin.queue_argument import named_queue, require_group
from felixresp.cli.failures import warn
from felixresp.cli.jobs.listing import job_json
from felixresp.cli.output.json_text import json_line
from felixresp.cli.output.table import Column
from felixresp.cli.output.terminal import BOLD, Terminal
from felixresp.client.errors import FatalError, ReplyError
from felixresp.diagnosis.overview import Overview, read_overview
from felixresp.text.escaping import printable
from felixresp.text.formatting import counted, number
from felixresp.tools.display.databases import database_lines
from felixresp.tools.display.hints import hint
from felixresp.tools.display.keys import with_key
from felixresp.tools.display.matches import HOW_STORED
from felixresp.tools.queries.bulk.filter import Filter
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.details import REASONS_MAX, Letter, Reason
from felixresp.tools.queries.queues import ask_each, ask_queues
from felixresp.tools.queries.queues.groups import as_description, describe_each
from felixresp.tools.queries.queues.letters import ALL, newest_letters
from felixresp.tools.queries.queues.lookup import QueueGroup
from felixresp.tools.queries.queues.reasons import count_letters
from felixresp.tools.queries.reports.databases import other_databases

_DESCRIPTION = "List a group's dead letters, newest first, with their failure reasons."
_EPILOG = """
examples:
  felixresp dead list                   the groups that have dead letters
  felixresp dead list mail --task shop.send --text ann@example.com
  felixresp dead list mail senders --since 1h --reason-contains timeout

With --json, each dead letter is one line.
"""
_GROUPS_MAX = 10_000  # The largest COUNT of XOVERVIEW.
_TABLE_ROWS = 1000


def add_parser(commands: Subparsers) -> None:
    command = commands.add_parser("list", help="list dead letters and their reasons")
    describe(command, _DESCRIPTION, _EPILOG)
    command.add_argument(
        "key",
        metavar="queue",
        nargs="?",
        type=non_blank,
        help="name of the queue; without it, list the groups that have dead letters",
    )
    command.add_argument(
        "group",
        nargs="?",
        help="name of the consumer group; required if the queue has several",
    )
    add_filters(command)
    command.add_argument(
        "--count",
        action=LAST_WINS,
        type=int,
        default=20,
        metavar="N",
        help="number of dead letters to list (default: 20)",
    )
    command.add_argument(
        "--all", action="store_true", help="list every matching dead letter"
    )
    command.set_defaults(act=_list)


def _list(server: Client, args: Namespace) -> int:
    for line in _lines(server, args):
        print(line)
    return 0


def _lines(server: Client, args: Namespace) -> Iterable[str]:
    terminal = Terminal()
    if args.key is None:
        return _all_queues_lines(terminal, server, args)

    queue = named_queue(server, args, or_own_stream=True)
    require_group(queue, "that could have dead letters")
    filter_ = read_filter(server, args)
    count = ALL if args.all else args.count

    if args.json:
        letters = chain.from_iterable(newest_letters(server, queue, filter_, count))
        return (job_json(letter, filter_) for letter in letters)
    lines = _letters(terminal, server, queue, filter_, count)
    return chain(lines, _in_reasons(server, queue, filter_))


def _all_queues_lines(
    terminal: Terminal, server: Client, args: Namespace
) -> Iterable[str]:
    """Return the lines of ``dead list`` without a queue's name."""
    if args.job_key is not None:
        msg = "--key selects within one queue: name that queue"
        raise FatalError(msg)
    if read_filter(server, args):
        warn("the filters are ignored: name a queue to apply them")

    options = "STATE", "dead", "SORT", "dead-letters", "COUNT", _GROUPS_MAX
    if args.json:  # JSON lines are about streams, not queues.
        overview = read_overview(server.ask("XOVERVIEW", *options))
        return _groups(terminal, overview, as_json=True)
    lines = _groups(terminal, server.run(ask_queues(*options)), as_json=False)
    others = [one for one in server.run(other_databases()) if one.dead_letters]
    return chain(lines, database_lines(others, "dead list"))


def _in_reasons(server: Client, queue: QueueGroup, filter_: Filter) -> Iterator[str]:
    """Suggest --reason-contains if a reason has the text of --text, which searches only
    the fields."""
    text = filter_.text
    if not text or filter_.reason_contains:
        return
    with suppress(ReplyError):
        in_reason = Filter(key=filter_.key, reason_contains=text)
        if any(newest_letters(server, queue, in_reason, 1)):
            names = queue.key, queue.group
            key = False if filter_.key is None else filter_.key
            command = hint("dead list", *names, key=key, reason_contains=text)
            yield f"Some have this text in their reason: {command}"


def _groups(terminal: Terminal, overview: Overview, *, as_json: bool) -> Iterator[str]:
    """List the groups that have dead letters."""
    found = [
        (stream.key, group)
        for stream in overview.rows
        for group in stream.groups
        if group.dead_letters
    ]
    if as_json:
        yield from (json_line({"key": key, "group": group}) for key, group in found)
        return

    where = " in the shards that are up" if overview.missing_shards else ""
    yield terminal.paint(counted(overview.dead_letters, "dead letter") + where, BOLD)
    if overview.retrying:
        jobs = counted(overview.retrying, "job is", "jobs are")
        yield f"{jobs} retrying: {hint('queues', sort='retrying')}"
    if not found:
        return

    yield ""
    columns = (
        Column("Queue", is_name=True),
        Column("Group", is_name=True),
        Column("Dead letters"),
        Column("Last hour"),
    )
    rows = [
        (
            printable(key),
            printable(one.name),
            number(one.dead_letters),
            number(one.dead_hour),
        )
        for key, one in found
    ]
    yield from terminal.table(columns, rows)


def _letters(
    terminal: Terminal, server: Client, queue: QueueGroup, filter_: Filter, count: int
) -> Iterator[str]:
    """List the reasons, then the dead letters. A search of the entries omits the
    reasons, which would scan every entry a second time."""
    target = f"{printable(queue.key)} {printable(queue.group)}"
    now = server_time(server)

    reasons: Sequence[Reason] = ()
    if filter_.reads_entries:
        what = "task" if filter_.text is None else "text"
        which = with_key(filter_.key) or f" with this {what}"
        yield terminal.paint(f"Dead letters of {target}{which}", BOLD)
    else:
        reasons = server.run(
            count_letters(queue.group_keys, queue.group, *filter_.options())
        )
        total = _total(server, queue, filter_, reasons)
        yield terminal.paint(f"{total} of {target}", BOLD)
        if not reasons:
            yield from _retrying(server, queue)
            return
        yield ""
        yield from reason_lines(terminal, reasons, now)

    listed = 0
    pages = newest_letters(
        server, queue, filter_, count, on_progress=terminal.show_scanned
    )
    for letters in _batches(terminal, pages):
        listed += len(letters)
        yield ""
        yield from letter_lines(terminal, queue.key, filter_, letters, now)

    if not listed and not reasons:
        yield "None found."
        if filter_.text:
            yield HOW_STORED
    elif listed == count and not reasons:  # No heading has the total.
        yield f"These are the newest {number(count)}; --all lists every match."

    if reasons and not filter_:
        names, first = (queue.key, queue.group), reasons[0]
        yield ""
        show = hint("dead show", first.stream, queue.group, first.id)
        yield f"Show one in full: {show}"
        redrive = hint("dead redrive", *names, pattern=first.pattern_id)
        yield f"Retry a pattern: {redrive}"


def _retrying(server: Client, queue: QueueGroup) -> Iterator[str]:
    """Mention retrying jobs: a queue without dead letters may still be failing."""
    with suppress(ReplyError):
        each = server.run(describe_each(queue.group_keys, queue.group))
        if count := as_description(each).delayed:
            names = queue.key, queue.group
            jobs = counted(count, "job is", "jobs are")
            yield f"{jobs} retrying: {hint('jobs list', *names, state='retrying')}"


def _total(
    server: Client, queue: QueueGroup, filter_: Filter, reasons: Sequence[Reason]
) -> str:
    total = counted(sum(one.count for one in reasons), "dead letter")
    if len(reasons) < REASONS_MAX:
        return total
    if filter_:
        return f"At least {total}"
    lengths = ask_each(queue.group_keys, lambda key: ("XDLQ", "LEN", key, queue.group))
    return counted(sum(server.run(lengths).values()), "dead letter")


def _batches(
    terminal: Terminal, pages: Iterable[Sequence[Letter]]
) -> Iterator[Sequence[Letter]]:
    """Collect a table's worth of rows at a time: a reply may hold few, or none."""
    found: list[Letter] = []
    for page in pages:
        found += page
        if len(found) >= _TABLE_ROWS:
            terminal.show_progress("")
            yield found
            found = []
    terminal.show_progress("")
    if found:
        yield found
