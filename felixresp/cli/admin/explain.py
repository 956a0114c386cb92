"""``felixresp explain``: what holds up a queue, a group or an entry, in sentences."""

from __future__ import annotations

import os
from argparse import ArgumentParser, Namespace
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from felixresp.cli.admin.entry import show_entry
from felixresp.cli.admin.invocation import describe, perform
from felixresp.cli.admin.queue_tables import group_lines
from felixresp.cli.failures import Parser
from felixresp.cli.output.json_text import json_line
from felixresp.cli.output.table import Column
from felixresp.cli.output.terminal import Terminal
from felixresp.client.connection import Client, checked
from felixresp.client.details import Description, Position, Worker
from felixresp.client.errors import FatalError
from felixresp.client.overview import Group, Stream, exactly, read_overview
from felixresp.client.reply_maps import read_map
from felixresp.display.diagnosis import finding
from felixresp.display.escaping import shown, typed, wrapped
from felixresp.display.explanations import finished_part, holdup
from felixresp.display.formatting import age, counted, moment, number

_DESCRIPTION = "Explain the state of a queue, a group or a job, and what to do next."
_MORE = """
examples:
  felixresp explain mail
  felixresp explain mail senders 1797906491730-0
"""
_WORKERS_MAX = 10
# What helps in each state: words, and a command with the place of the group.
_ADVICE: Mapping[str, Sequence[tuple[str, str]]] = {
    "full": (
        ("See why jobs failed", "felixresp dead list {}"),
        ("Redrive the dead letters", "felixresp dead redrive {} --all"),
    ),
    "unread": (("Start workers, or check why they do not poll", ""),),
    "behind": (("Start more workers, or check why jobs are slow", ""),),
    "cap": (
        (
            "Raise the limit",
            "redis-cli XGROUP CONFIG SET {} max-in-flight NUMBER",
        ),
    ),
    "dying": (("See why jobs failed", "felixresp dead list {} --since 1h"),),
    "paused": (("Resume delivery", "redis-cli XGROUP RESUME {}"),),
}


@dataclass(frozen=True, slots=True)
class Explained:
    """A group with its workers."""

    stream: Stream
    group: Group
    description: Description
    position: Position
    workers: Sequence[Worker]


def parser() -> ArgumentParser:
    made = Parser(prog="felixresp explain")
    describe(made, _DESCRIPTION, _MORE)
    made.add_argument("key", help="name of the queue (the stream's key)")
    made.add_argument(
        "group", nargs="?", help="name of the consumer group (default: every group)"
    )
    made.add_argument("id", nargs="?", help="entry ID of one job to explain")
    return made


def run(words: Sequence[str]) -> int:
    """The exit status."""
    given = parser().parse_intermixed_args(words)
    return perform(_run, given)


def _run(server: Client, given: Namespace) -> int:
    if given.id is not None:
        return show_entry(server, given)
    for line in _lines(server, given):
        print(line)
    return 0


def _lines(server: Client, given: Namespace) -> Iterable[str]:
    key, terminal = os.fsencode(given.key), Terminal()
    overview = read_overview(server.ask("XOVERVIEW", "MATCH", exactly(key)))
    if not overview.rows:
        msg = f"there is no queue {shown(key)}"
        raise FatalError(msg)
    stream = overview.rows[0]
    if given.group is not None:
        name = os.fsencode(given.group)
    elif given.json:
        return [json_line(stream)]
    elif len(stream.groups) == 1:
        name = stream.groups[0].name
    else:
        return _groups(terminal, stream, overview.now)
    explained = _ask(server, stream, name)
    if given.json:
        return [json_line(explained)]
    return _group(terminal, explained, overview.now)


def _ask(server: Client, stream: Stream, name: bytes) -> Explained:
    replies = server.ask_all(
        [
            ("XGROUP", "DESCRIBE", stream.key, name),
            ("XEXPLAIN", stream.key, name),
            ("XGROUP", "WORKERS", stream.key, name, "COUNT", _WORKERS_MAX),
        ]
    )
    checked(replies)
    described = read_map(Description, replies[0])
    return Explained(
        stream,
        next((one for one in stream.groups if one.name == name), _of(name, described)),
        described,
        read_map(Position, replies[1]),
        [read_map(Worker, row) for row in replies[2]],
    )


def _of(name: bytes, described: Description) -> Group:
    """The overview has only the worst groups of a stream."""
    return Group(
        name=name,
        state=described.state,
        since=described.since,
        waiting=described.lag,
        in_work=described.claimed,
        delayed=described.delayed,
        finished_rate=described.finished_rate,
        dead_letters=described.dead_letters,
    )


def _groups(terminal: Terminal, stream: Stream, now: int) -> Iterator[str]:
    if not stream.groups:
        entries = counted(stream.length, "entry", "entries")
        yield f"No group reads {shown(stream.key)}. It has {entries}."
    for group in stream.groups:
        yield from _state(terminal, stream, group, now)
    if more := stream.group_count - len(stream.groups):
        yield f"and {counted(more, 'more group')}"
    if stream.groups:
        place = f"{typed(stream.key)} {typed(stream.groups[0].name)}"
        yield f"Details: felixresp explain {place}"


def _state(terminal: Terminal, stream: Stream, group: Group, now: int) -> Iterator[str]:
    """What is wrong, or that nothing is."""
    since = f"  since {moment(group.since, now)}" if group.since else ""
    yield from group_lines(terminal, finding(stream, group, now), since)


def _group(terminal: Terminal, explained: Explained, now: int) -> Iterator[str]:
    described = explained.description
    yield from _state(terminal, explained.stream, explained.group, now)
    yield ""
    yield f"Acknowledged  {finished_part(explained.position, now)}"
    yield (
        f"Pending       {number(described.claimed)} in progress,"
        f" {number(described.delayed)} delayed,"
        f" {number(described.owed)} awaiting redelivery"
    )
    yield f"New           {number(max(described.lag - described.owed, 0))}"
    if entry := explained.position.waits_for:
        attempts_max = int(described.settings.get("max-attempts", 0))
        told = holdup(entry, attempts_max, now, described.blocked_by)
        yield ""
        yield from wrapped(told, terminal.columns)
    if explained.workers:
        yield ""
        yield from _workers(terminal, explained.workers, now)
    place = f"{typed(explained.stream.key)} {typed(explained.group.name)}"
    advice = _ADVICE.get(explained.group.state, ())
    if advice:
        yield ""
    for words, command in advice:
        yield f"{words}: {command.format(place)}" if command else f"{words}."


def _workers(terminal: Terminal, workers: Sequence[Worker], now: int) -> Iterator[str]:
    """Those who hold something for longest come first."""
    columns = (
        Column("Worker", is_name=True),
        Column("Jobs"),
        Column("Oldest job", leaves=3),
        Column("Attempt", leaves=2),
        Column("Running for"),
        Column("Last poll", leaves=1),
        Column("Connected", leaves=4),
    )
    rows = [
        (
            shown(one.name),
            number(one.holds),
            shown(one.oldest) or "-",
            str(one.attempts) if one.oldest else "-",
            age(now - one.since) if one.oldest else "-",
            f"{age(now - one.last_poll, 1)} ago" if one.last_poll else "-",
            "yes" if one.connected else "no",
        )
        for one in workers
    ]
    yield from terminal.table(columns, rows)
