"""Show one job, for ``dead show`` and ``explain``: state, attempts and fields."""

from __future__ import annotations

import os
from argparse import Namespace
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from felixresp.cli.admin.dead_search import server_time
from felixresp.cli.admin.invocation import Subparsers, describe
from felixresp.cli.output.json_text import json_line
from felixresp.cli.output.table import Column
from felixresp.cli.output.terminal import BOLD, GREY, Terminal
from felixresp.client.connection import Client, checked
from felixresp.client.details import Description, EntryStory, Letter
from felixresp.client.reply_maps import read_map
from felixresp.display.escaping import printable, shell_quoted, value_lines
from felixresp.display.explanations import attempt_end, entry_state
from felixresp.display.formatting import age, timestamp

_DESCRIPTION = "Show one job: its state, its delivery attempts and its fields."
_EPILOG = """
examples:
  felixresp dead show mail senders 1797906491730-0
  felixresp dead show mail senders 1797906491730-0 --json
"""
_INDENT = "  "


@dataclass(frozen=True, slots=True)
class Entry:
    story: EntryStory
    letter: Letter | None
    fields: Sequence[tuple[bytes, bytes]] | None  # None if the entry was deleted.
    attempts_max: int
    now: int
    blocked_by: Sequence[str] = ()  # Why the group is not delivering.


def add_parser(commands: Subparsers) -> None:
    command = commands.add_parser(
        "show", help="show one job with its attempts and fields"
    )
    describe(command, _DESCRIPTION, _EPILOG)
    command.add_argument("key", help="name of the queue (the stream's key)")
    command.add_argument("group", help="name of the consumer group")
    command.add_argument("id", help="entry ID of the job")
    command.set_defaults(act=show_entry)


def show_entry(server: Client, args: Namespace) -> int:
    key, group, id_ = map(os.fsencode, (args.key, args.group, args.id))
    entry = _ask(server, key, group, id_)
    if args.json:
        print(json_line(entry))
        return 0
    terminal = Terminal()
    for line in _lines(terminal, entry, f"{printable(key)} {printable(group)}"):
        print(line)
    if entry.story.state == "dead":
        target = f"{shell_quoted(key)} {shell_quoted(group)} {shell_quoted(id_)}"
        print(f"\nRedrive it: felixresp dead redrive {target}")
    return 0


def _ask(server: Client, key: bytes, group: bytes, id_: bytes) -> Entry:
    replies = server.ask_all(
        [
            ("XEXPLAIN", key, group, id_),
            ("XDLQ", "LIST", key, group, id_, id_),
            ("XRANGE", key, id_, id_),
            ("XGROUP", "DESCRIBE", key, group),
        ]
    )
    story, letters, entries, described = checked(replies)
    fields = entries[0][1] if entries else None
    description = read_map(Description, described)
    return Entry(
        read_map(EntryStory, story),
        read_map(Letter, letters[0]) if letters else None,
        fields and list(zip(fields[::2], fields[1::2], strict=True)),
        int(description.settings.get("max-attempts", 0)),
        server_time(server),
        description.blocked_by,
    )


def _lines(terminal: Terminal, entry: Entry, target: str) -> Iterator[str]:
    story = entry.story
    label, why = entry_state(
        story, entry.letter, entry.attempts_max, entry.now, entry.blocked_by
    )
    yield f"{terminal.paint(label, BOLD)}  {printable(story.id)} of {target}"
    yield from terminal.paragraph(why)
    if story.history:
        yield ""
        yield from _history(terminal, entry)
    if entry.fields:
        yield ""
        yield from _fields(terminal, entry.fields)


def _history(terminal: Terminal, entry: Entry) -> Iterator[str]:
    columns = (
        Column("Attempt"),
        Column("Worker", is_name=True),
        Column("Started"),
        Column("Duration"),
        Column("Outcome", is_name=True),
    )
    first = entry.story.attempts - len(entry.story.history) + 1
    rows = [
        (
            str(number),
            printable(attempt.consumer),
            timestamp(attempt.began, entry.now),
            age(attempt.lasted),
            attempt_end(attempt),
        )
        for number, attempt in enumerate(entry.story.history, max(first, 1))
    ]
    yield from terminal.table(columns, rows)


def _fields(terminal: Terminal, fields: Sequence[tuple[bytes, bytes]]) -> Iterator[str]:
    """Yield the fields with their values in full."""
    for name, value in fields:
        lines = value_lines(value)
        label = terminal.paint(printable(name), GREY)
        if len(lines) == 1:
            yield f"{label}  {lines[0]}"
        else:
            yield label
            yield from (f"{_INDENT}{line}" for line in lines)
