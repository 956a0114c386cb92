"""``felixresp dead redrive`` and ``discard``: their flags, and what those select."""

from __future__ import annotations

import os
import sys
from argparse import Namespace
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from felixresp.cli.admin.confirmation import add_yes
from felixresp.cli.admin.dead.filters import (
    add_filters,
    read_filter,
)
from felixresp.cli.admin.entry import in_several_partitions
from felixresp.cli.admin.invocation import Subparsers, describe
from felixresp.cli.admin.queue_argument import (
    add_queue,
    existing_queue,
    may_be_id,
    queue_name,
    require_group,
    with_group,
)
from felixresp.cli.failures import warn
from felixresp.cli.jobs.bulk import (
    confirm_and_perform,
    ending_by_signal,
    json_result,
    print_result,
)
from felixresp.cli.jobs.filters import explain_no_match, refuse_empty_ids
from felixresp.cli.jobs.redriving import (
    NO_REDRIVE_FLAGS,
    add_redrive_flags,
    read_override,
    read_restart,
)
from felixresp.cli.output.json_text import json_line
from felixresp.cli.output.terminal import Terminal
from felixresp.client.errors import FatalError, ReplyError
from felixresp.text.escaping import printable
from felixresp.text.formatting import counted
from felixresp.tools.display import bulk
from felixresp.tools.display.history import succeeded_at
from felixresp.tools.queries.bulk.action import Action
from felixresp.tools.queries.bulk.dead_letters import LetterSelection
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.details import Letter, Reason
from felixresp.tools.queries.finding import AmbiguousID, find_job, is_entry_id
from felixresp.tools.queries.history import find_success
from felixresp.tools.queries.queues.letter_lookup import find_letters
from felixresp.tools.queries.queues.letters import ALL, newest_letters
from felixresp.tools.queries.queues.lookup import QueueGroup
from felixresp.tools.queries.queues.reasons import count_letters

_DELETED = "can only be discarded: deleted from the stream"
# Only this many missing IDs are looked up in the history: each lookup may read all of
# it.
_EXPLAINED_MAX = 20
_EPILOG = """
examples:
  felixresp dead {0} mail 01a29bd4c552e0a1b6f3d98c47e25a10
  felixresp dead {0} mail senders 1797906491730-0
  felixresp dead {0} mail --reason timeout --until 10m --yes
  felixresp dead {0} mail --pattern 5f0c2a9e

Select dead letters by ID, by filters, or with --all. The command previews the
selection and asks for confirmation. Jobs that fail after the preview are not
affected.
"""


@dataclass(frozen=True, slots=True)
class _Wording:
    name: str
    summary: str
    description: str


_CHANGES = (
    _Wording(
        "redrive",
        "retry dead letters",
        "Redrive dead letters: they are redelivered before new jobs of their priority,"
        " with their attempt count reset.",
    ),
    _Wording(
        "discard",
        "remove dead letters permanently",
        "Remove jobs from the dead-letter queue permanently: they are not delivered to"
        " the group again. Their entries stay in the stream, unless its retention is"
        " QUEUE.",
    ),
)


def add_parsers(commands: Subparsers) -> None:
    for change in _CHANGES:
        command = commands.add_parser(change.name, help=change.summary)
        describe(command, change.description, _EPILOG.format(change.name))
        add_queue(command)
        command.add_argument("id", nargs="*", help="entry IDs or job IDs")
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

        if change.name == "redrive":
            add_redrive_flags(command)
        command.set_defaults(act=_run, change=change.name, **NO_REDRIVE_FLAGS)


def _run(server: Client, args: Namespace) -> int:
    queue = _queue_and_ids(server, args)
    require_group(queue, "that could have dead letters")
    filter_ = read_filter(server, args)
    ways = [way for way in (args.id, filter_, args.all) if way]
    if len(ways) != 1:
        msg = "select dead letters in one way: by IDs, by filters or with --all"
        raise FatalError(msg)

    selection = LetterSelection(
        args.change, queue.group, filter_, include_orphans=args.include_orphans
    )
    restart = read_restart(args, queue.group)
    action = Action(args.change, selection, restart, read_override(args))

    reasons: Sequence[Reason] = ()
    skipped = 0
    if args.id:
        skipped = _select_named(server, queue, selection, args)
    elif args.limit is not None or filter_.reads_entries:
        _select_newest(server, queue, selection, args)
    else:
        reasons = _select_matches(
            server, queue, selection, args, by_id=action.needs_ids
        )

    with ending_by_signal(action):
        if not confirm_and_perform(server, queue, action, args, reasons):
            return 1
        return _report(action, reasons, skipped, args)


def _report(
    action: Action, reasons: Sequence[Reason], skipped: int, args: Namespace
) -> int:
    # A filter takes what it finds, but each job that the user has named must change.
    is_named_job_unchanged = args.id and (
        skipped or action.gone or action.selection.orphans.count
    )
    has_succeeded = args.dry_run or (action.is_whole and not is_named_job_unchanged)
    if args.json:
        result = json_result(action, in_full=not has_succeeded)
        print(json_line(result, reasons=reasons))
    else:
        print_result(action, args)
        if not (action.selection.count or action.selection.orphans.count):
            explain_no_match(action.selection.filter)

    sys.stdout.flush()
    for line in bulk.failures(action):
        warn(line)
    return 0 if has_succeeded else 1


def _queue_and_ids(server: Client, args: Namespace) -> QueueGroup:
    """Return the queue. If the group was left out, move the first ID to the others."""
    queue = existing_queue(server, args.key, or_own_stream=True)
    if may_be_id(queue, args.group) and not (args.all or read_filter(server, args)):
        args.group, args.id = None, [args.group, *args.id]
    refuse_empty_ids(*args.id)
    return with_group(queue, args.group)


def _named_letters(
    server: Client, queue: QueueGroup, args: Namespace
) -> tuple[list[Letter], int]:
    """Find the dead letters by their IDs, and count the other IDs. Raises FatalError.

    An entry ID that is no dead letter is skipped with a warning, but only if a group
    was named: otherwise that word may be a mistyped group.
    """
    letters: dict[tuple[bytes, bytes], Letter] = {}
    missed = 0
    for id_ in dict.fromkeys(map(os.fsencode, args.id)):
        try:
            found = server.run(find_letters(queue.group_keys, queue.group, id_))
        except AmbiguousID as error:
            raise in_several_partitions(id_, [job.key for job in error.jobs]) from None

        if not found:
            missing = f"{queue_name(queue)} has no dead letter {printable(id_)}"
            if (missed := missed + 1) <= _EXPLAINED_MAX:
                missing += _success_note(server, queue, id_)
            if args.group is None or not is_entry_id(id_):
                msg = f"nothing was changed: {missing}"
                raise FatalError(msg)
            warn(missing)
        letters |= {(one.stream, one.id): one for one in found}
    return list(letters.values()), missed


def _success_note(server: Client, queue: QueueGroup, id_: bytes) -> str:
    """Say when the job succeeded, unless a later one with its ID is in the queue."""
    with suppress(AmbiguousID, ReplyError):
        job = server.run(find_job(queue.keys, queue.group, id_))
        if job is None or job.state == "finished":
            record = server.run(find_success(queue.keys, queue.group, id_))
            return f"; the job {succeeded_at(record, queue.now)}" if record else ""
    return ""


def _limit(args: Namespace) -> int:
    return ALL if args.limit is None else max(args.limit, 0)


def _select_named(
    server: Client, queue: QueueGroup, selection: LetterSelection, args: Namespace
) -> int:
    """Return how many of the IDs are skipped, with a warning."""
    found, skipped = _named_letters(server, queue, args)
    letters = found[: _limit(args)]
    wanted = selection.orphans.filter(letters, lambda one: (one.stream, one.id))
    selection.add_letters(server.run(wanted))
    for one in letters:
        if not selection.can_take(one):
            warn(f"{printable(one.id)} {_DELETED}")
            skipped += 1
    return skipped


def _select_newest(
    server: Client, queue: QueueGroup, selection: LetterSelection, args: Namespace
) -> None:
    """Select by ID, so that a text search scans the entries only once."""
    terminal = Terminal()
    for letters in newest_letters(
        server,
        queue,
        selection.filter,
        _limit(args),
        on_progress=terminal.show_scanned,
        without=selection.orphans,
    ):
        selection.add_letters(letters)
    terminal.show_progress("")


def _select_matches(
    server: Client,
    queue: QueueGroup,
    selection: LetterSelection,
    args: Namespace,
    *,
    by_id: bool,
) -> Sequence[Reason]:
    """Select by filter, and return the reasons. A time bound excludes jobs that fail
    after the preview, however long the confirmation takes."""
    latest = next(newest_letters(server, queue, selection.filter, 1), None)
    if not latest:
        return ()

    selection.filter = selection.filter.before(latest[0].dead_at + 1)
    keys, options = queue.group_keys, selection.filter.options()
    server.run(selection.select_matches(keys, by_id=by_id))

    reasons = server.run(
        count_letters(keys, queue.group, *options, by_pattern=not args.json)
    )
    total = sum(one.count for one in reasons)
    deleted = total - selection.count - selection.orphans.count
    if deleted > 0 and not args.json:
        warn(f"{counted(deleted, 'dead letter')} {_DELETED}")
    return reasons
