"""``felixresp dead redrive`` and ``discard``: what would be done, a question, and then
just that."""

from __future__ import annotations

import os
import sys
from argparse import Namespace
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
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
from felixresp.cli.output.terminal import BOLD, Terminal
from felixresp.client.connection import Client, Request
from felixresp.client.details import Letter, Reason
from felixresp.client.errors import FatalError
from felixresp.client.reply_maps import read_map
from felixresp.display.formatting import counted, number

_MORE = """
examples:
  felixresp dead {0} mail senders 1797906491730-0
  felixresp dead {0} mail senders --reason timeout --until 10m --yes

Select dead letters by ID, by filters, or with --all. The command previews the
selection and asks for confirmation. Jobs that fail after the preview are not
affected.
"""
_LATEST = 3  # So many are shown of those that a filter finds.
_SHOWN_MAX = 20  # So many of those that were named.
_AT_ONCE = 1000  # So many IDs go into one request.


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
    """What is shown, and the requests that do it."""

    count: int
    reasons: Sequence[Reason]
    latest: Sequence[Letter]
    requests: Sequence[Request]


_CHANGES = (
    _Change(
        "redrive",
        "retry dead letters",
        "Redrive dead letters: they are redelivered before new jobs, with their attempt"
        " count reset.",
        "Redrive",
        "redriven",
        needs_entry=True,
    ),
    _Change(
        "discard",
        "remove dead letters permanently",
        "Remove jobs from the dead-letter queue permanently: they are not delivered to"
        " the group again. Their entries stay in the stream.",
        "Discard",
        "discarded",
        needs_entry=False,
    ),
)


def add_parsers(commands: Subparsers) -> None:
    for change in _CHANGES:
        made = commands.add_parser(change.name, help=change.summary)
        describe(made, change.description, _MORE.format(change.name))
        made.add_argument("key", help="name of the queue (the stream's key)")
        made.add_argument("group", help="name of the consumer group")
        made.add_argument(
            "id", nargs="*", help=f"entry IDs of the dead letters to {change.name}"
        )
        add_filters(made)
        made.add_argument("--all", action="store_true", help="select every dead letter")
        made.add_argument(
            "--limit",
            type=int,
            metavar="N",
            help=f"{change.name} at most N dead letters",
        )
        made.add_argument(
            "--dry-run",
            action="store_true",
            help="preview the selection and change nothing",
        )
        made.add_argument(
            "--yes", action="store_true", help="do not ask for confirmation"
        )
        made.set_defaults(act=_run, change=change)


def _run(server: Client, given: Namespace) -> int:
    wanted, change = search(server, given), given.change
    if bool(given.id) + bool(wanted.filters) + given.all != 1:
        msg = "select dead letters in one way: by IDs, by filters or with --all"
        raise FatalError(msg)
    terminal = Terminal()
    if given.id:
        plan = _one_by_one(wanted, change, _named(wanted, given.id))
    elif given.limit is not None or "TEXT" in wanted.filters:
        count = ALL if given.limit is None else given.limit
        found = wanted.letters(count, terminal.tell_looked_at)
        plan = _one_by_one(wanted, change, chain.from_iterable(found))
        terminal.tell("")
    else:
        plan = _together(wanted, change)
    if not given.json and (given.dry_run or not given.yes):
        for line in _preview(terminal, plan, server_time(server)):
            print(line)
    does_it = plan.count and not given.dry_run
    if does_it and not given.yes and not _agreed(change, plan.count, given):
        print(f"Nothing was {change.done}.")
        return 1
    done = sum(server.ask(*words) for words in plan.requests) if does_it else 0
    if given.json:
        print(json_line({"found": plan.count, "done": done, "reasons": plan.reasons}))
    elif not given.dry_run:
        print(_result(change, plan.count, done))
    return 0


def _named(wanted: Search, ids: Sequence[str]) -> Sequence[Letter]:
    """Those of them that are on the list."""
    letters = []
    for id_ in dict.fromkeys(map(os.fsencode, ids)):
        letters += [read_map(Letter, row) for row in wanted.ask("LIST", id_, id_)]
    return letters


def _one_by_one(wanted: Search, change: _Change, letters: Iterable[Letter]) -> _Plan:
    """By their IDs. A search in the fields looks into every entry, and does so once."""
    ids, first = [], list[Letter]()
    for letter in letters:
        if letter.present or not change.needs_entry:
            ids.append(letter.id)
        if len(first) < _SHOWN_MAX:
            first.append(letter)
    requests: list[Request] = [
        ("XDLQ", change.name, wanted.key, wanted.group, *ids[at : at + _AT_ONCE])
        for at in range(0, len(ids), _AT_ONCE)
    ]
    return _Plan(len(ids), (), first, requests)


def _together(wanted: Search, change: _Change) -> _Plan:
    """What dies after the latest of them is left out, however long somebody thinks."""
    latest = next(wanted.letters(_LATEST), ())
    if not latest:
        return _Plan(0, (), (), ())
    fixed = wanted.until(latest[0].dead_at + 1)
    count = fixed.ask(change.name, "ALL", "DRYRUN")
    request = fixed.words(change.name, "ALL", "LIMIT", count)
    return _Plan(count, fixed.reasons(), latest, [request])


def _preview(terminal: Terminal, plan: _Plan, now: int) -> Iterator[str]:
    yield terminal.paint(counted(plan.count, "dead letter"), BOLD)
    if plan.reasons:
        yield ""
        yield from reason_lines(terminal, plan.reasons, now)
    if plan.latest:
        yield ""
        yield from letter_lines(terminal, plan.latest, now)
    gone = sum(one.count for one in plan.reasons) - plan.count
    if gone > 0:
        yield f"{number(gone)} more can only be discarded: deleted from the stream."


def _agreed(change: _Change, count: int, given: Namespace) -> bool:
    if given.json or not sys.stdin.isatty():
        msg = "cannot ask for confirmation: pass --yes or --dry-run"
        raise FatalError(msg)
    try:
        answer = input(f"\n{change.question} {number(count)}? [y/N] ")
    except EOFError:
        print()
        return False
    return answer.strip().lower() in ("y", "yes")


def _result(change: _Change, count: int, done: int) -> str:
    told = f"{number(done)} {change.done}."
    if done < count:
        return f"{told} {number(count - done)} had already been removed."
    return told
