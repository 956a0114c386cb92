"""A bulk change of ``jobs`` or ``dead``: preview, ask once, and stop at a signal."""

from __future__ import annotations

import signal
import sys
from argparse import Namespace
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from felixresp.cli.admin.confirmation import confirmed
from felixresp.cli.admin.dead.filters import server_time
from felixresp.cli.admin.dead.tables import reason_lines
from felixresp.cli.admin.queue_argument import queue_name
from felixresp.cli.failures import end_by_signal, warn
from felixresp.cli.jobs.listing import job_table
from felixresp.cli.jobs.other_groups import json_losses
from felixresp.cli.jobs.redriving import OrphanNotes
from felixresp.cli.output.terminal import Terminal
from felixresp.client.errors import FatalError
from felixresp.text.formatting import number
from felixresp.tools.display import bulk
from felixresp.tools.queries.bulk.action import Action
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.details import Reason
from felixresp.tools.queries.queues.lookup import QueueGroup

# By name, because Windows has no SIGHUP.
_STOP_SIGNALS = [s for s in signal.Signals if s.name in ("SIGINT", "SIGTERM", "SIGHUP")]


def confirm_and_perform(
    server: Client,
    queue: QueueGroup,
    action: Action,
    args: Namespace,
    reasons: Sequence[Reason] = (),
) -> bool:
    """Preview the action, ask, and perform it. Return False if the user says no.
    ``reasons`` are for the preview."""
    selection = action.selection
    if selection.count and not args.json and (args.dry_run or not args.yes):
        print(*_preview(server, queue, action, reasons), sep="\n")
    notes = OrphanNotes(selection.orphans, args)
    notes.print()

    if selection.count and not args.dry_run:
        if not confirmed(f"{bulk.question(action.change, selection)}?", args):
            print("Nothing was changed.")
            return False
        _perform(server, action)
        notes.print()
    return True


def _preview(
    server: Client, queue: QueueGroup, action: Action, reasons: Sequence[Reason]
) -> Iterator[str]:
    terminal, selection = Terminal(), action.selection
    rows = [("Queue", queue_name(queue)), *bulk.preview_rows(action, queue.now)]
    yield from (f"{name:<14}{text}" for name, text in rows)
    yield ""

    if reasons:
        yield from reason_lines(terminal, reasons, server_time(server))
        yield ""

    if jobs := server.run(selection.examples()):
        yield from job_table(terminal, jobs, queue.now, selection.filter)
        if more := selection.count - len(jobs):
            yield f"and {number(more)} more"
        yield ""


def _perform(server: Client, action: Action) -> None:
    terminal, total = Terminal(), number(action.selection.count)
    with _stopping_at_signal(action):
        for step in action.steps():
            try:
                server.run(step)
            except FatalError as error:
                action.record_failure(str(error))
            terminal.show_progress(f"{number(action.done + action.gone)} of {total}")
    terminal.show_progress("")

    # Ctrl-C also ends the program that reads our stdout, so report on stderr.
    if action.is_stopped and not sys.stdout.isatty():
        warn(f"stopped: {bulk.outcome(action)}")


@contextmanager
def _stopping_at_signal(action: Action) -> Iterator[None]:
    """Stop the action at a signal, but let its batch finish, so that each changed job
    gets its result.

    A second signal does not wait. An ignored signal, as under nohup, stays ignored.
    """
    before = {signum: signal.getsignal(signum) for signum in _STOP_SIGNALS}

    def restore() -> None:
        for signum, handler in before.items():
            signal.signal(signum, handler)

    def stop(signum: int, _frame: object) -> None:
        action.stop_signal = signum
        action.is_stopped = True
        restore()

    for signum, handler in before.items():
        if handler != signal.SIG_IGN:
            signal.signal(signum, stop)
    try:
        yield
    finally:
        restore()


@contextmanager
def ending_by_signal(
    action: Action, signals: Sequence[int] = _STOP_SIGNALS
) -> Iterator[None]:
    """End the process after the block, if one of the signals has stopped the action."""
    try:
        yield
    finally:
        if action.stop_signal in signals:
            end_by_signal(action.stop_signal)


def print_result(action: Action, args: Namespace) -> None:
    if args.dry_run:
        question = bulk.question(action.change, action.selection)
        print(f"{question}: nothing was changed in this dry run.")
    else:
        print(bulk.outcome(action), *bulk.remarks(action), sep="\n")


def json_result(action: Action, *, in_full: bool = True) -> dict[str, object]:
    """Return the counts for ``--json``. ``in_full`` adds what became of the jobs that
    were not changed."""
    result: dict[str, object] = {"found": action.selection.count, "done": action.done}
    if in_full:
        result |= {"gone": action.gone, "unknown": action.unknown, "left": action.left}

    if orphans := action.selection.orphans.count:
        result["orphans"] = orphans
    if action.busy:
        result["busy"] = action.busy
    if action.losses:
        result |= json_losses(action.losses)

    if in_full:
        result["errors"] = [
            {"key": key, "error": error} for key, error in action.errors.items()
        ]
        result["failures"] = [
            {"part": part, "count": count, "error": error}
            for part, (count, error) in action.ending.failures.items()
        ]
    return result
