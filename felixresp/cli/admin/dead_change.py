"""``felixresp dead redrive`` and ``discard``: preview, confirm, and then change exactly
the previewed dead letters."""

from __future__ import annotations

import os
import sys
from argparse import Namespace
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain

from felixresp.cli.admin.confirmation import add_yes, confirmed
from felixresp.cli.admin.dead_search import (
    ALL,
    Search,
    add_filters,
    search,
    server_time,
)
from felixresp.cli.admin.dead_tables import letter_lines, reason_lines
from felixresp.cli.admin.entry import only_partition
from felixresp.cli.admin.invocation import Subparsers, describe
from felixresp.cli.output.json_text import json_line
from felixresp.cli.output.terminal import BOLD, Terminal
from felixresp.client.errors import FatalError, ReplyError
from felixresp.tools.display.formatting import counted, number
from felixresp.tools.queries.connection import Client, Request
from felixresp.tools.queries.details import Letter, Reason
from felixresp.tools.queries.queues import read_rows
from felixresp.tools.queries.queues.letters import reads_entries

_EPILOG = """
examples:
  felixresp dead {0} mail senders 1797906491730-0
  felixresp dead {0} mail senders --reason timeout --until 10m --yes
  felixresp dead {0} mail senders --pattern 5f0c2a9e

Select dead letters by ID, by filters, or with --all. The command previews the
selection and asks for confirmation. Jobs that fail after the preview are not
affected.
"""
_LATEST = 3  # Dead letters previewed for a filter.
_SHOWN_MAX = 20  # Dead letters previewed for a selection by ID.
_BATCH = 1000  # IDs per request.


@dataclass(frozen=True, slots=True)
class _Change:
    name: str
    summary: str
    description: str
    question: str
    done: str
    needs_entry: bool


@dataclass(frozen=True, slots=True)
class _Plan:
    """The preview, and the requests that carry out the change."""

    count: int
    reasons: Sequence[Reason]
    latest: Sequence[Letter]
    requests: Sequence[Request]


_CHANGES = (
    _Change(
        "redrive",
        "retry dead letters",
        "Redrive dead letters: they are redelivered before new jobs of their priority,"
        " with their attempt count reset.",
        "Redrive",
        "redriven",
        needs_entry=True,
    ),
    _Change(
        "discard",
        "remove dead letters permanently",
        "Remove jobs from the dead-letter queue permanently: they are not delivered to"
        " the group again. Their entries stay in the stream, unless its retention is"
        " QUEUE.",
        "Discard",
        "discarded",
        needs_entry=False,
    ),
)


def add_parsers(commands: Subparsers) -> None:
    for change in _CHANGES:
        command = commands.add_parser(change.name, help=change.summary)
        describe(command, change.description, _EPILOG.format(change.name))
        command.add_argument("key", help="name of the queue")
        command.add_argument("group", help="name of the consumer group")
        command.add_argument(
            "id", nargs="*", help=f"entry IDs of the dead letters to {change.name}"
        )
        add_filters(command)
        command.add_argument(
            "--all", action="store_true", help="select every dead letter"
        )
        command.add_argument(
            "--limit",
            type=int,
            metavar="N",
            help=f"{change.name} at most N dead letters",
        )
        command.add_argument(
            "--dry-run",
            action="store_true",
            help="preview the selection and change nothing",
        )
        add_yes(command)
        command.set_defaults(act=_run, change=change)


def _run(server: Client, args: Namespace) -> int:
    selection, change = search(server, args), args.change
    if bool(args.id) + bool(selection.filters) + args.all != 1:
        msg = "select dead letters in one way: by IDs, by filters or with --all"
        raise FatalError(msg)
    terminal = Terminal()
    if args.id:
        plan = _plan_by_ids(selection, change, _by_ids(selection, args.id))
    elif args.limit is not None or reads_entries(selection.options):
        count = ALL if args.limit is None else args.limit
        found = selection.letters(count, terminal.show_scanned)
        plan = _plan_by_ids(selection, change, chain.from_iterable(found))
        terminal.show_progress("")
    else:
        plan = _plan_by_filter(selection, change, by_pattern=not args.json)
    if not args.json and (args.dry_run or not args.yes):
        for line in _preview(terminal, selection, plan):
            print(line)
    applies = plan.count and not args.dry_run
    if applies and not confirmed(f"\n{change.question} {number(plan.count)}?", args):
        print(f"Nothing was {change.done}.")
        return 1
    done = _apply(server, change, plan) if applies else 0
    if args.json:
        print(json_line({"found": plan.count, "done": done, "reasons": plan.reasons}))
    elif not args.dry_run:
        print(_result(change, plan.count, done))
    return 0


def _apply(server: Client, change: _Change, plan: _Plan) -> int:
    done = 0
    for request in plan.requests:
        try:
            done += server.ask(*request)
        except (FatalError, ReplyError):
            if done:
                share = f"{number(done)} of {number(plan.count)}"
                print(f"{share} were {change.done}.", file=sys.stderr)
            raise
    return done


def _by_ids(selection: Search, ids: Sequence[str]) -> Sequence[Letter]:
    """Return the dead letters with these IDs, skipping other IDs."""
    letters = []
    for id_ in dict.fromkeys(map(os.fsencode, ids)):
        if found := read_rows(Letter, selection.ask("LIST", id_, id_)):
            key = only_partition(id_, [one.stream for one in found], selection.key)
            letters += [one for one in found if one.stream == key]
    return letters


def _plan_by_ids(
    selection: Search, change: _Change, letters: Iterable[Letter]
) -> _Plan:
    """Plan a change by ID, so that a text search scans the entries only once."""
    chosen: dict[bytes, list[bytes]] = {}
    first = list[Letter]()
    for letter in letters:
        if letter.present or not change.needs_entry:
            chosen.setdefault(letter.stream, []).append(letter.id)
        if len(first) < _SHOWN_MAX:
            first.append(letter)
    requests: list[Request] = [
        ("XDLQ", change.name, key, selection.group, *ids[at : at + _BATCH])
        for key, ids in chosen.items()
        for at in range(0, len(ids), _BATCH)
    ]
    return _Plan(sum(map(len, chosen.values())), (), first, requests)


def _plan_by_filter(selection: Search, change: _Change, *, by_pattern: bool) -> _Plan:
    """Plan a change by filter. Its time bound excludes jobs that fail after the
    preview, however long the confirmation takes."""
    latest = list(chain.from_iterable(selection.letters(_LATEST)))
    if not latest:
        return _Plan(0, (), (), ())
    fixed = selection.until(latest[0].dead_at + 1)
    counts = fixed.ask(change.name, "ALL", "DRYRUN")
    requests = [
        fixed.request(key, change.name, "ALL", "LIMIT", count)
        for key, count in counts.items()
        if count  # LIMIT 0 would mean all.
    ]
    reasons = fixed.reasons(by_pattern=by_pattern)
    return _Plan(sum(counts.values()), reasons, latest, requests)


def _preview(terminal: Terminal, selection: Search, plan: _Plan) -> Iterator[str]:
    now = server_time(selection.server)
    yield terminal.paint(counted(plan.count, "dead letter"), BOLD)
    if plan.reasons:
        yield ""
        yield from reason_lines(terminal, plan.reasons, now)
    if plan.latest:
        yield ""
        yield from letter_lines(terminal, selection.key, plan.latest, now)
    deleted = sum(one.count for one in plan.reasons) - plan.count
    if deleted > 0:
        yield f"{number(deleted)} more can only be discarded: deleted from the stream."


def _result(change: _Change, count: int, done: int) -> str:
    text = f"{number(done)} {change.done}."
    if done < count:
        return f"{text} {number(count - done)} had already been removed."
    return text
