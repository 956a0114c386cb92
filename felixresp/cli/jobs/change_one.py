"""Show one job, ask, change it, and say how that went."""

from __future__ import annotations

import sys
from argparse import Namespace

from felixresp.cli.admin.confirmation import confirmed
from felixresp.cli.jobs.change_many import change_selection
from felixresp.cli.jobs.killing import kill_hints, wait_for_kill
from felixresp.cli.jobs.listing import job_table
from felixresp.cli.jobs.other_groups import check_losses, json_losses
from felixresp.cli.jobs.redriving import read_override, read_restart, refuse_orphan
from felixresp.cli.output.json_text import json_line
from felixresp.cli.output.terminal import Terminal
from felixresp.client.errors import FatalError
from felixresp.text.escaping import printable
from felixresp.tools.display import bulk, redrives
from felixresp.tools.display.hints import hint
from felixresp.tools.display.jobs import (
    CHANGES,
    NOT_ENDED,
    effect,
)
from felixresp.tools.queries.bulk.other_groups import Losses, OtherGroups
from felixresp.tools.queries.bulk.survey import Selection
from felixresp.tools.queries.changing import APPLIES, JobChange, deletes_entry
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.jobs import Job
from felixresp.tools.queries.queues.lookup import QueueGroup


def change_one(server: Client, queue: QueueGroup, job: Job, args: Namespace) -> int:
    wording = CHANGES[args.change]
    _check_applies(args.change, job, queue.group)
    # dead-letter prints the counts of a bulk change, even for one job.
    if args.change == "dead-letter":
        selection = Selection.of(queue.group, job.state, [job])
        return change_selection(server, queue, selection, args)

    change = JobChange(args.change, job, queue.group)
    change.restart = read_restart(args, queue.group)
    change.override = read_override(args)
    if job.state == "dead":
        refuse_orphan(server, queue.group, job, args)

    losses: Losses = {}
    if deletes_entry(args.change, job):
        losses = check_losses(server, OtherGroups.of_job(queue, job), args)
    if not args.json and (args.dry_run or not args.yes):
        _print_preview(change, losses, queue.now)
    elif losses and args.dry_run:
        print(json_line(json_losses(losses)))

    if args.dry_run:
        return 0
    if not confirmed(f"{wording.verb} this job?", args):
        print("Nothing was changed.")
        return 1

    server.run(change.run())
    if busy := redrives.not_restarted(change.restart):
        raise FatalError(*busy)
    if not change.id:
        msg = f"nothing was changed: {printable(job.id)} is no longer {job.state}"
        raise FatalError(msg)

    _print_outcome(change, args)
    return wait_for_kill(server, change) if args.change == "kill" else 0


def _print_preview(change: JobChange, losses: Losses, now: int) -> None:
    print(*job_table(Terminal(), [change.job], now), sep="\n")
    print(redrives.FROM_START if change.restart else effect(change.change, change.job))
    for name, text in bulk.loss_rows(losses):
        print(f"{name}: {text}")


def _print_outcome(change: JobChange, args: Namespace) -> None:
    for part, (_, error) in change.ending.failures.items():
        print(f"{NOT_ENDED[part]}: {printable(error.encode())}", file=sys.stderr)
    if args.json:
        print(json_line({"id": change.id}))
    else:
        print(f"{printable(change.id)} {CHANGES[args.change].done}.")
        if args.change == "cancel" and change.running_children:
            print(*kill_hints(change.running_children), sep="\n")


def _check_applies(change: str, job: Job, group: bytes) -> None:
    """Raise FatalError, with the next step, if the job cannot be changed so."""
    if job.state not in APPLIES[change]:
        msg = f"{printable(job.id)} is {job.state}. {CHANGES[change].refusal}"
        names = job.key, group, job.id
        if job.state == "dead":
            msg += f"\nRetry it: {hint('jobs retry', *names)}"
            msg += f"\nOr discard it: {hint('dead discard', *names)}"
        if job.state == "cancelling":
            msg += f"\nEnd its code: {hint('jobs cancel', *names, kill=True)}"
        raise FatalError(msg)

    if job.state == "dead" and not job.fields:
        msg = f"{printable(job.id)} cannot be retried: its entry was deleted"
        raise FatalError(msg)
