"""``felixresp explain``: explain the state of a queue, a group or a job."""

from __future__ import annotations

import os
import re
from argparse import ArgumentParser, Namespace
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from felixresp.cli.admin.entry import show_entry, show_ticket
from felixresp.cli.admin.invocation import describe, perform
from felixresp.cli.admin.overview_request import ask_if_possible, ask_overview
from felixresp.cli.admin.queue_tables import group_lines, list_table
from felixresp.cli.admin.stream_details import (
    ask_schedules,
    setting_lines,
    stream_lines,
)
from felixresp.cli.failures import Parser
from felixresp.cli.output.json_text import json_line
from felixresp.cli.output.table import Column
from felixresp.cli.output.terminal import Terminal
from felixresp.cli.server_argument import parse_with_server
from felixresp.client.connection import Client, checked
from felixresp.client.details import Description, Position, Reason, Worker
from felixresp.client.errors import FatalError
from felixresp.client.overview import Group, Lists, Stream, exactly
from felixresp.client.reasons import RETRIES_MAX, read_reasons
from felixresp.client.reply_maps import read_map
from felixresp.client.schedules import Schedules
from felixresp.display.diagnosis import finding, worst_group
from felixresp.display.escaping import printable, shell_quoted, wrapped
from felixresp.display.explanations import (
    finished_part,
    oldest_unfinished,
    pattern_line,
    quoted,
)
from felixresp.display.formatting import age, counted, number, timestamp
from felixresp.display.scheduling import group_limits, stream_settings

_DESCRIPTION = "Explain the state of a queue, a group or a job, and what to do next."
_EPILOG = """
examples:
  felixresp explain mail
  felixresp explain mail senders 1797906491730-0

An ID may be the ticket of a scheduled job. If the queue has one group or
none, the group can be left out.
"""
_ID = re.compile(r"[0-9]+-[0-9]+")
_WORKERS_MAX = _REASONS_MAX = 10
# Advice for each state: a text, and a command with {0} for the key and the group,
# and {job} for the job behind the state.
_ADVICE: Mapping[str, Sequence[tuple[str, str]]] = {
    "full": (
        ("See why jobs failed", "felixresp dead list {0}"),
        ("Redrive the dead letters", "felixresp dead redrive {0} --all"),
    ),
    "breaker": (
        ("Fix what makes the jobs fail; the next probe then closes the breaker", ""),
        ("Or turn the breaker off", "redis-cli XGROUP CONFIG SET {0} breaker none"),
    ),
    "unread": (("Start workers, or check why they do not poll", ""),),
    "overdue": (
        ("See the job", "felixresp explain {0} {job}"),
        ("If it hangs, stop its worker", ""),
        ("If jobs may take this long", "redis-cli XGROUP CONFIG SET {0} overdue-ms MS"),
    ),
    "failing": (
        ("See why the job fails", "felixresp explain {0} {job}"),
        ("Fix the cause; each job is retried when its backoff ends", ""),
    ),
    "behind": (("Start more workers, or check why jobs are slow", ""),),
    "cap": (
        (
            "Raise the limit",
            "redis-cli XGROUP CONFIG SET {0} max-in-flight NUMBER",
        ),
    ),
    "dying": (("See why jobs failed", "felixresp dead list {0} --since 1h"),),
    "paused": (("Resume delivery", "felixresp resume {0}"),),
}


@dataclass(frozen=True, slots=True)
class Explained:
    """A group with its workers."""

    stream: Stream
    group: Group
    description: Description
    position: Position
    workers: Sequence[Worker]
    timetable: Schedules
    retries: Sequence[Reason]  # The jobs that await a retry, by why they failed.


def parser() -> ArgumentParser:
    command = Parser(prog="felixresp explain")
    describe(command, _DESCRIPTION, _EPILOG)
    command.add_argument("key", help="name of the queue (its key)")
    command.add_argument(
        "group", nargs="?", help="name of the consumer group (default: every group)"
    )
    command.add_argument("id", nargs="?", help="entry ID of one job to explain")
    return command


def run(argv: Sequence[str]) -> int:
    return perform(_run, parse_with_server(parser(), argv))


def _run(server: Client, args: Namespace) -> int:
    if args.id is not None:
        return show_entry(server, args)
    key = os.fsencode(args.key)
    overview = ask_overview(server, "MATCH", exactly(key))
    if overview.lists.rows:
        return _show_list(args, overview.lists)
    if not overview.rows:
        msg = f"there is no queue {printable(key)}"
        raise FatalError(msg)
    stream = overview.rows[0]
    names = [os.fsdecode(group.name) for group in stream.groups]
    if len(names) <= 1 and args.group not in names and _ID.fullmatch(args.group or ""):
        args.id = args.group
        if not names:
            return show_ticket(server, args, overview.now)
        args.group = names[0]
        return show_entry(server, args)
    for line in _lines(server, args, stream, overview.now):
        print(line)
    return 0


def _show_list(args: Namespace, lists: Lists) -> int:
    if args.group is not None:
        msg = f"{printable(lists.rows[0].key)} is a list, which has no groups or IDs"
        raise FatalError(msg)
    lines = [json_line(lists.rows[0])] if args.json else list_table(Terminal(), lists)
    print(*lines, sep="\n")
    return 0


def _lines(server: Client, args: Namespace, stream: Stream, now: int) -> Iterable[str]:
    terminal, timetable = Terminal(), ask_schedules(server, stream)
    if args.group is not None:
        name = os.fsencode(args.group)
    elif args.json:
        return [json_line(stream, timetable=timetable)]
    elif len(stream.groups) == 1:
        name = stream.groups[0].name
    else:
        return _groups(terminal, stream, timetable, now)
    explained = _ask(server, stream, name, timetable)
    if args.json:
        return [json_line(explained)]
    return _group(terminal, explained, now)


def _ask(
    server: Client, stream: Stream, name: bytes, timetable: Schedules
) -> Explained:
    replies = server.ask_all(
        [
            ("XGROUP", "DESCRIBE", stream.key, name),
            ("XEXPLAIN", stream.key, name),
            ("XGROUP", "WORKERS", stream.key, name, "COUNT", _WORKERS_MAX),
        ]
    )
    checked(replies)
    described = read_map(Description, replies[0])
    retries = "XGROUP", "RETRIES", stream.key, name, "COUNT", _REASONS_MAX
    return Explained(
        stream,
        next(
            (one for one in stream.groups if one.name == name),
            described.as_row(name),
        ),
        described,
        read_map(Position, replies[1]),
        [read_map(Worker, row) for row in replies[2]],
        timetable,
        read_reasons(ask_if_possible(server, [retries])),
    )


def _groups(
    terminal: Terminal, stream: Stream, timetable: Schedules, now: int
) -> Iterator[str]:
    if stream.state == "nogroup":
        yield from _state(terminal, stream, worst_group(stream), now)
    elif not stream.groups:
        entries = counted(stream.length, "entry", "entries")
        yield f"No group reads {printable(stream.key)}. It has {entries}."
    for group in stream.groups:
        yield from _state(terminal, stream, group, now)
    if more := stream.group_count - len(stream.groups):
        yield f"and {counted(more, 'more group')}"
    yield from stream_lines(terminal, stream, timetable, now)
    yield from setting_lines(terminal, stream_settings(stream))
    if stream.groups:
        target = f"{shell_quoted(stream.key)} {shell_quoted(stream.groups[0].name)}"
        yield f"Details: felixresp explain {target}"


def _state(terminal: Terminal, stream: Stream, group: Group, now: int) -> Iterator[str]:
    """Yield the group's state and its diagnosis."""
    since = f"  since {timestamp(group.since, now)}" if group.since else ""
    yield from group_lines(terminal, finding(stream, group, now), since)


def _group(terminal: Terminal, explained: Explained, now: int) -> Iterator[str]:
    described = explained.description
    yield from _state(terminal, explained.stream, explained.group, now)
    yield ""
    again = f" ({number(described.owed)} to redeliver)" if described.owed else ""
    yield f"Waiting   {number(described.lag)}{again}"
    yield f"Running   {number(described.claimed)}"
    yield f"Retrying  {number(described.delayed)}"
    if described.suspended:
        yield f"Suspended {number(described.suspended)}"
    but = (
        f", except {number(described.redriven)} redriven" if described.redriven else ""
    )
    yield f"Finished  {finished_part(explained.position, now)}{but}"
    if entry := explained.position.waits_for:
        attempts_max = int(described.settings.get("max-attempts", 0))
        text = oldest_unfinished(entry, attempts_max, now, described.blocked_by)
        yield ""
        yield from wrapped(text, terminal.columns)
    if explained.retries:
        yield ""
        yield from _retries(terminal, explained, now)
    if explained.workers:
        yield ""
        yield from _workers(terminal, explained.workers, now)
    stream = explained.stream
    yield from stream_lines(terminal, stream, explained.timetable, now)
    settings = *stream_settings(stream), *group_limits(described.settings)
    yield from setting_lines(terminal, settings)
    yield from _advice(explained)


def _advice(explained: Explained) -> Iterator[str]:
    group, entry = explained.group, explained.position.waits_for
    target = f"{shell_quoted(explained.stream.key)} {shell_quoted(group.name)}"
    advice = _ADVICE.get(group.state, ())
    if group.state == "cap" and group.failing_id:  # A higher limit would fill up too.
        advice = *_ADVICE["failing"], *advice
    if advice:
        yield ""
    if group.state == "breaker" and entry and entry.last_reason:
        yield f"Job {printable(entry.id)} failed{quoted(entry.last_reason)}."
    job = group.longest_run_id if group.state == "overdue" else group.failing_id
    for text, command in advice:
        filled = command.format(target, job=printable(job) or "ID")
        yield f"{text}: {filled}" if command else f"{text}."


def _retries(terminal: Terminal, explained: Explained, now: int) -> Iterator[str]:
    columns = (
        Column("To retry"),
        Column("Last failed", drop_order=2),
        Column("Latest job", drop_order=1),
        Column("Reason", is_name=True),
    )
    rows = [
        (
            number(one.count),
            f"{age(now - one.last, 1)} ago",
            printable(one.id),
            pattern_line(one) or "(none given)",
        )
        for one in explained.retries
    ]
    yield from terminal.table(columns, rows)
    if explained.description.delayed + explained.description.owed > RETRIES_MAX:
        yield f"Only {number(RETRIES_MAX)} jobs were counted."


def _workers(terminal: Terminal, workers: Sequence[Worker], now: int) -> Iterator[str]:
    """Yield a table of workers, longest-running job first."""
    columns = (
        Column("Worker", is_name=True),
        Column("Jobs"),
        Column("Oldest job", drop_order=3),
        Column("Attempt", drop_order=2),
        Column("Running for"),
        Column("Last poll", drop_order=1),
        Column("Connected", drop_order=4),
    )
    rows = [
        (
            printable(one.name),
            number(one.holds),
            printable(one.oldest) or "-",
            str(one.attempts) if one.oldest else "-",
            age(now - one.since) if one.oldest else "-",
            f"{age(now - one.last_poll, 1)} ago" if one.last_poll else "-",
            "yes" if one.connected else "no",
        )
        for one in workers
    ]
    yield from terminal.table(columns, rows)
