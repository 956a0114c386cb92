"""Show one job, ask, change it, and say how that went."""

from __future__ import annotations

import sys
from argparse import Namespace

from felixresp.cli.admin.confirmation import confirmed
from felixresp.cli.jobs.change_many import change_selection
from felixresp.cli.jobs.listing import job_table
from felixresp.cli.output.json_text import json_line
from felixresp.cli.output.terminal import Terminal
from felixresp.client.errors import FatalError
from felixresp.clock import SystemClock
from felixresp.tools.display.escaping import printable
from felixresp.tools.display.jobs import (
    CHANGES,
    KILL_DELAY,
    NOT_ENDED,
    effect,
    not_killed,
)
from felixresp.tools.queries.bulk.survey import Selection
from felixresp.tools.queries.changing import APPLIES, JobChange
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.jobs import Job
from felixresp.tools.queries.queues.lookup import QueueGroup

_KILL_WAIT_MS = 10_000
_LOOK_S = 0.2


def change_one(server: Client, queue: QueueGroup, job: Job, args: Namespace) -> int:
    wording = CHANGES[args.change]
    if job.state not in APPLIES[args.change]:
        msg = f"{printable(job.id)} is {job.state}. {wording.refusal}"
        if job.state == "dead":
            msg += " For a dead letter, use 'jobs retry' or 'dead discard'."
        if job.state == "cancelling":
            msg += " To end its code, use 'jobs cancel --kill'."
        raise FatalError(msg)
    if job.state == "dead" and not job.fields:
        msg = f"{printable(job.id)} cannot be retried: its entry was deleted"
        raise FatalError(msg)
    if args.change == "dead-letter":  # Its output is an account, also for one job.
        selection = Selection.of(queue.group, job.state, [job])
        return change_selection(server, queue, selection, args)
    if not args.json and (args.dry_run or not args.yes):
        print(*job_table(Terminal(), [job], queue.now), sep="\n")
        print(effect(args.change, job))
    if args.dry_run:
        return 0
    if not confirmed(f"{wording.verb} this job?", args):
        print("Nothing was changed.")
        return 1
    change = JobChange(args.change, job, queue.group)
    server.run(change.run())
    if not change.id:
        msg = f"nothing was changed: {printable(job.id)} is no longer {job.state}"
        raise FatalError(msg)
    for part, (_, error) in change.ending.failures.items():
        print(f"{NOT_ENDED[part]}: {printable(error.encode())}", file=sys.stderr)
    if args.json:
        print(json_line({"id": change.id}))
    else:
        print(f"{printable(change.id)} {wording.done}.")
    return _wait_for_kill(server, change) if args.change == "kill" else 0


def _wait_for_kill(server: Client, change: JobChange) -> int:
    """Wait until the killed code has ended, or say why not. Return the exit status."""
    for error in set(change.kill_refusals):
        print(not_killed(error and printable(error.encode())), file=sys.stderr)
    clock = SystemClock()
    deadline_ms = clock.now_ms() + _KILL_WAIT_MS
    while server.run(change.still_running()):
        if clock.now_ms() > deadline_ms:
            text = f"Its code has not ended yet, or its worker is away. {KILL_DELAY}"
            print(text, "The request stays in force.", file=sys.stderr)
            return 1
        clock.sleep(_LOOK_S)
    return 1 if change.kill_refusals else 0
