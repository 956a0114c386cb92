"""``felixresp dead list``: which dead letters there are, and why."""

from __future__ import annotations

import os
from argparse import Namespace
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain

from felixresp.cli.admin.dead_search import (
    ALL,
    Search,
    add_filters,
    search,
    server_time,
)
from felixresp.cli.admin.dead_tables import letter_lines, reason_lines
from felixresp.cli.admin.invocation import Subparsers, describe
from felixresp.cli.output.json_text import json_line
from felixresp.cli.output.table import Column
from felixresp.cli.output.terminal import BOLD, Terminal
from felixresp.client.connection import Client
from felixresp.client.details import REASONS_MAX, Letter, Reason
from felixresp.client.errors import FatalError
from felixresp.client.overview import Overview, read_overview
from felixresp.client.reply_maps import named
from felixresp.display.escaping import shown
from felixresp.display.formatting import counted, number

_DESCRIPTION = "List a group's dead letters, newest first, with their failure reasons."
_MORE = """
examples:
  felixresp dead list                   the groups that have dead letters
  felixresp dead list mail senders --since 1h --reason timeout

With --json, each dead letter is one line.
"""
_GROUPS_MAX = 10_000  # A server shows no more at once.
_TABLE_ROWS = 1000


def add_parser(commands: Subparsers) -> None:
    made = commands.add_parser("list", help="list dead letters and their reasons")
    describe(made, _DESCRIPTION, _MORE)
    made.add_argument(
        "key",
        nargs="?",
        help="name of the queue; without it, list the groups that have dead letters",
    )
    made.add_argument(
        "group",
        nargs="?",
        help="name of the consumer group; required if the queue has several",
    )
    add_filters(made)
    made.add_argument(
        "--count",
        type=int,
        default=20,
        metavar="N",
        help="number of dead letters to list (default: 20)",
    )
    made.add_argument(
        "--all", action="store_true", help="list every matching dead letter"
    )
    made.set_defaults(act=_list)


def _list(server: Client, given: Namespace) -> int:
    for line in _lines(server, given):
        print(line)
    return 0


def _lines(server: Client, given: Namespace) -> Iterable[str]:
    terminal = Terminal()
    if given.key is None:
        words = "XOVERVIEW", "STATE", "dead", "SORT", "dead-letters"
        overview = read_overview(server.ask(*words, "COUNT", _GROUPS_MAX))
        return _groups(terminal, overview, as_json=given.json)
    if given.group is None:
        given.group = _only_group(server, os.fsencode(given.key))
    wanted, count = search(server, given), ALL if given.all else given.count
    if given.json:
        return map(json_line, chain.from_iterable(wanted.letters(count)))
    return _letters(terminal, wanted, count)


def _only_group(server: Client, key: bytes) -> str:
    """Raises Stopped where it has to be named."""
    names = [named(group)["name"] for group in server.ask("XINFO", "GROUPS", key)]
    if len(names) != 1:
        msg = f"which group? {shown(key)} has {', '.join(map(shown, names)) or 'none'}"
        raise FatalError(msg)
    return os.fsdecode(names[0])


def _groups(terminal: Terminal, overview: Overview, *, as_json: bool) -> Iterator[str]:
    """Those that have dead letters."""
    found = [
        (stream.key, group)
        for stream in overview.rows
        for group in stream.groups
        if group.dead_letters
    ]
    if as_json:
        yield from (json_line({"key": key, "group": group}) for key, group in found)
        return
    yield terminal.paint(counted(overview.dead_letters, "dead letter"), BOLD)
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
        (shown(key), shown(one.name), number(one.dead_letters), number(one.dead_hour))
        for key, one in found
    ]
    yield from terminal.table(columns, rows)


def _letters(terminal: Terminal, wanted: Search, count: int) -> Iterator[str]:
    """First the reasons, but not for a search in the fields: that looks into every
    entry, and does so once."""
    place = f"{shown(wanted.key)} {shown(wanted.group)}"
    now = server_time(wanted.server)
    if "TEXT" in wanted.filters:
        yield terminal.paint(f"Dead letters of {place} with this text", BOLD)
    else:
        reasons = wanted.reasons()
        yield terminal.paint(f"{_total(wanted, reasons)} of {place}", BOLD)
        if not reasons:
            return
        yield ""
        yield from reason_lines(terminal, reasons, now)
    for letters in _together(terminal, wanted, count):
        yield ""
        yield from letter_lines(terminal, letters, now)


def _total(wanted: Search, reasons: Sequence[Reason]) -> str:
    total = counted(sum(one.count for one in reasons), "dead letter")
    if len(reasons) < REASONS_MAX:
        return total
    if wanted.filters:
        return f"At least {total}"
    return counted(wanted.ask("LEN"), "dead letter")


def _together(
    terminal: Terminal, wanted: Search, count: int
) -> Iterator[Sequence[Letter]]:
    """As many as one table has: a reply may have few of them, or none."""
    found: list[Letter] = []
    for some in wanted.letters(count, terminal.tell_looked_at):
        found += some
        if len(found) >= _TABLE_ROWS:
            terminal.tell("")
            yield found
            found = []
    terminal.tell("")
    if found:
        yield found
