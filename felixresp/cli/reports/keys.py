"""``felixresp keys``: whose jobs a queue holds, and what each key waits for."""

from __future__ import annotations

from argparse import ArgumentParser, Namespace
from collections.abc import Iterator, Sequence

from felixresp.argument_types import LAST_WINS
from felixresp.cli.admin.invocation import describe, perform
from felixresp.cli.admin.queue_argument import (
    add_queue,
    named_queue,
    queue_name,
    require_group,
)
from felixresp.cli.failures import Parser
from felixresp.cli.jobs.filters import add_key
from felixresp.cli.jobs.key_pausing import mention_paused_group
from felixresp.cli.output.json_text import json_line
from felixresp.cli.output.table import Column
from felixresp.cli.output.terminal import Terminal
from felixresp.cli.server_argument import parse_with_server
from felixresp.client.errors import FatalError, ReplyError
from felixresp.text.escaping import printable, reason_line, visible_spaces
from felixresp.text.formatting import counted, number
from felixresp.tools.display.hints import hint
from felixresp.tools.display.keys import PARTIAL, own_limits, refusal, waits_for
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.queues.keys import (
    NAME_BYTES_MAX,
    ROWS_MAX,
    KeyList,
    KeyRow,
    list_keys,
)
from felixresp.tools.queries.queues.lookup import QueueGroup

_DESCRIPTION = (
    "List the keys of a queue's jobs, the largest backlog first, and what each waits"
    " for. Scheduled jobs and dead letters are not counted."
)
_EPILOG = """
examples:
  felixresp keys hooks
  felixresp keys hooks --paused
  felixresp keys hooks --key customer-7 --json
"""
_COLUMNS = (
    Column("Key", is_name=True),
    Column("Waiting"),
    Column("Running"),
    Column("Retrying"),
    Column("Suspended", drop_order=3),
    Column("Waits for", is_name=True),
    Column("Own limits", is_name=True, drop_order=2),
    Column("Attempts", drop_order=4),
    Column("Last failure", is_name=True, drop_order=1),
)


def parser() -> ArgumentParser:
    command = describe(Parser(prog="felixresp keys"), _DESCRIPTION, _EPILOG)
    add_queue(command)
    which = command.add_mutually_exclusive_group()
    which.add_argument("--paused", action="store_true", help="only paused keys")
    which.add_argument(
        "--failing", action="store_true", help="only keys with a job that has failed"
    )
    add_key(which, "only this key")
    command.add_argument(
        "--count",
        action=LAST_WINS,
        type=int,
        default=20,
        metavar="N",
        help="number of keys to list (default: 20)",
    )
    return command


def run(argv: Sequence[str]) -> int:
    return perform(_run, parse_with_server(parser(), argv))


def _run(server: Client, args: Namespace) -> int:
    if not 0 < args.count <= ROWS_MAX:
        msg = f"--count must be between 1 and {ROWS_MAX}"
        raise FatalError(msg)

    queue = named_queue(server, args)
    require_group(queue, "that could have keys")
    only = "paused" if args.paused else "failing" if args.failing else ""
    streams, key = queue.group_keys, args.job_key
    try:
        found = server.run(
            list_keys(streams, queue.group, args.count, only=only, key=key)
        )
    except ReplyError as error:
        raise FatalError(refusal(error, "keys")) from None

    if args.json:
        print(json_line({"keys": found.keys, "exact": found.exact, "rows": found.rows}))
    else:
        print(*_lines(queue, found, only), sep="\n")
        mention_paused_group(queue)
    return 0


def _lines(queue: QueueGroup, found: KeyList, only: str) -> Iterator[str]:
    yield f"{counted(found.keys, f'{only} key'.lstrip())} in {queue_name(queue)}"
    if not found.exact:
        yield PARTIAL
    if not found.rows:
        return

    yield ""
    yield from _table(found.rows, queue.now)
    if more := found.keys - len(found.rows):
        step = "raise --count" if len(found.rows) < ROWS_MAX else "name one with --key"
        yield f"and {number(more)} more: {step}"
    yield ""
    yield from _advice(queue, found.rows)


def _table(rows: Sequence[KeyRow], now: int) -> Iterator[str]:
    """Draw the rows, without the columns that are empty in all of them."""
    cells = [
        (
            visible_spaces(printable(row.key)),
            *map(number, (row.waiting, row.running, row.retrying, row.suspended)),
            waits_for(row, now),
            own_limits(row),
            number(row.attempts) if row.attempts else "",
            reason_line(row.reason),
        )
        for row in rows
    ]

    used = [at for at in range(len(_COLUMNS)) if any(line[at] for line in cells)]
    return Terminal().table(
        [_COLUMNS[at] for at in used], [[line[at] for at in used] for line in cells]
    )


def _can_be_named(key: bytes) -> bool:
    """Tell whether --key can pause this key. A shell would cut it at a zero byte, and
    the part before that could be another key."""
    return 0 < len(key) <= NAME_BYTES_MAX and b"\0" not in key


def _advice(queue: QueueGroup, rows: Sequence[KeyRow]) -> Iterator[str]:
    """Yield each command for the largest key that it applies to."""
    rows = [row for row in rows if _can_be_named(row.key)]
    unpaused = [row for row in rows if row.partly_paused or not row.is_paused]
    for label, command, fitting in (
        ("List a key's jobs", "jobs list", [row for row in rows if row.backlog]),
        ("Pause a key", "pause", unpaused),
        ("Resume a key", "resume", [row for row in rows if row.is_paused]),
    ):
        if fitting:
            line = hint(command, queue.key, queue.group, key=fitting[0].key)
            yield f"{label}: {line}"
