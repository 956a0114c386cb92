"""Select jobs by a filter, ask once, change them, and give the account."""

from __future__ import annotations

import signal
import sys
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from felixresp.cli.admin.confirmation import confirmed
from felixresp.cli.admin.queue_argument import queue_name
from felixresp.cli.failures import warn
from felixresp.cli.jobs.filters import add_filters, read_filter
from felixresp.cli.jobs.listing import job_table
from felixresp.cli.jobs.redriving import (
    OrphanNotes,
    read_restart,
    redrive_counts,
)
from felixresp.cli.jobs.summary import complete
from felixresp.cli.output.json_text import json_line
from felixresp.cli.output.terminal import Terminal
from felixresp.client.errors import FatalError, ReplyError
from felixresp.tools.display import bulk, redrives
from felixresp.tools.display.formatting import number
from felixresp.tools.display.hints import hint
from felixresp.tools.queries.bulk.action import STATES_OF, Action
from felixresp.tools.queries.bulk.survey import SELECTION_MAX, Selection
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.queues.lookup import QueueGroup
from felixresp.tools.queries.queues.orphans import Orphans

# By name, because Windows has no SIGHUP.
_STOP_SIGNALS = [s for s in signal.Signals if s.name in ("SIGINT", "SIGTERM", "SIGHUP")]


def _default_states(change: str) -> Sequence[str]:
    return STATES_OF[change] if change == "retry" else ("retrying",)


def add_selection(parser: ArgumentParser, change: str) -> None:
    default = " and ".join(_default_states(change))
    parser.add_argument(
        "--state",
        choices=STATES_OF[change],
        help=f"the state of the jobs to select (default: {default})",
    )
    add_filters(parser)
    parser.add_argument(
        "--all", action="store_true", help="select every job in that state"
    )
    parser.add_argument("--limit", type=int, metavar="N", help="select at most N jobs")
    parser.add_argument(
        "--dry-run", action="store_true", help="show the selection and change nothing"
    )


def change_matching(server: Client, queue: QueueGroup, args: Namespace) -> int:
    states = [args.state] if args.state else _default_states(args.change)
    selection = Selection(queue.keys, queue.group, states, read_filter(args))
    selection.orphans = Orphans(queue.group, include=args.include_orphans)
    if args.limit is not None:
        if not 0 < args.limit <= SELECTION_MAX:
            msg = f"--limit must be between 1 and {SELECTION_MAX}"
            raise FatalError(msg)
        selection.limit = args.limit
    try:
        complete(server, selection)
    except ReplyError as error:
        if "dead" not in states or not bulk.is_too_old(error):
            raise
        listing = hint("dead list", queue.key, queue.group)
        msg = (
            "nothing was changed: the server is too old to select dead letters here."
            f" Add --state retrying; to redrive the dead letters, begin with: {listing}"
        )
        raise FatalError(msg) from None
    status = change_selection(server, queue, selection, args)
    if args.change == "cancel" and not (status or args.json):
        _warn_of_waiting(server, queue, selection)
    return status


def _warn_of_waiting(server: Client, queue: QueueGroup, cancelled: Selection) -> None:
    """Warn if waiting jobs match too. In a paused or busy queue, most of the retrying
    and suspended jobs soon wait for a worker, and so escape a cancel."""
    (state,) = cancelled.states
    if state not in ("retrying", "suspended"):
        return
    waiting = Selection(queue.keys, queue.group, ["waiting"], cancelled.filter)
    waiting.limit = 1
    with suppress(FatalError, ReplyError):  # The change itself has succeeded.
        complete(server, waiting)
    if waiting.count:
        sys.stdout.flush()
        warn(
            f"waiting jobs match, and are left to run; a {state} job is waiting"
            " once it is due. Look at them with --state waiting --dry-run"
        )


def change_selection(
    server: Client, queue: QueueGroup, selection: Selection, args: Namespace
) -> int:
    rows = [("Queue", queue_name(queue)), *bulk.filter_rows(selection.filter)]
    action = Action(args.change, selection, read_restart(args, queue.group))
    notes = OrphanNotes(selection.orphans, args)
    question = bulk.question(args.change, selection)
    if selection.count and not args.json and (args.dry_run or not args.yes):
        rows.append(("Effect", bulk.effect(args.change, selection)))
        if action.restart:
            rows.append(("From start", redrives.FROM_START))
        rows.append(("Not affected", bulk.scope(selection)))
        print(*(f"{name:<14}{text}" for name, text in rows), "", sep="\n")
        _print_examples(server, selection, queue.now)
    notes.print()
    if selection.count and not args.dry_run:
        if not confirmed(f"{question}?", args):
            print("Nothing was changed.")
            return 1
        _perform(server, action)
        notes.print()
    if args.json:
        print(_json(action))
    elif not selection.count:
        other = "other " if selection.orphans.count else ""
        print(f"No {other}{bulk.states(selection)} jobs match.")
        others = [one for one in STATES_OF[args.change] if one not in selection.states]
        if others and not args.state:
            print(f"Other jobs are selected only by --state: {', '.join(others)}.")
    elif args.dry_run:
        print(f"{question}: nothing was changed in this dry run.")
    else:
        print(bulk.outcome(action), *bulk.remarks(action), sep="\n")
    return 0 if args.dry_run or action.is_whole else 1


def _print_examples(server: Client, selection: Selection, now: int) -> None:
    if jobs := server.run(selection.examples()):
        print(*job_table(Terminal(), jobs, now, selection.filter.text), sep="\n")
        if more := selection.count - len(jobs):
            print(f"and {number(more)} more")
        print()


def _perform(server: Client, action: Action) -> None:
    terminal, total = Terminal(), number(action.selection.count)
    with _stopping(action):
        for step in action.steps():
            try:
                server.run(step)
            except FatalError as error:
                action.lose(str(error))
            terminal.show_progress(f"{number(action.done + action.gone)} of {total}")
    terminal.show_progress("")


@contextmanager
def _stopping(action: Action) -> Iterator[None]:
    """A signal lets the batch finish, so that each changed job gets its result. A
    second one does not wait. One that is ignored, as under nohup, stays so."""
    before = {signum: signal.getsignal(signum) for signum in _STOP_SIGNALS}

    def restore() -> None:
        for signum, handler in before.items():
            signal.signal(signum, handler)

    def stop(*_: object) -> None:
        action.is_stopped = True
        restore()

    for signum, handler in before.items():
        if handler != signal.SIG_IGN:
            signal.signal(signum, stop)
    try:
        yield
    finally:
        restore()


def _json(action: Action) -> str:
    errors = [{"key": key, "error": error} for key, error in action.errors.items()]
    failures = [
        {"part": part, "count": count, "error": error}
        for part, (count, error) in action.ending.failures.items()
    ]
    counts = {
        name: getattr(action, name) for name in ("done", "gone", "unknown", "left")
    }
    counts |= redrive_counts(action.selection.orphans, action.restart)
    found = {"found": action.selection.count}
    return json_line(found, **counts, errors=errors, failures=failures)
