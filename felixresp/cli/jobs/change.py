"""``felixresp jobs run``, ``cancel`` and ``dead-letter``: their flags, and the change
of one job."""

from __future__ import annotations

import os
import sys
from argparse import Namespace

from felixresp.cli.admin.confirmation import add_yes, confirmed
from felixresp.cli.admin.invocation import Subparsers, describe
from felixresp.cli.jobs.change_many import add_selection, change_matching, dead_letter
from felixresp.cli.jobs.filters import (
    read_filter,
    refuse_empty_filters,
    refuse_empty_ids,
)
from felixresp.cli.jobs.listing import job_table
from felixresp.cli.jobs.lookup import add_queue, find_queue, named_job
from felixresp.cli.output.json_text import json_line
from felixresp.cli.output.terminal import Terminal
from felixresp.client.errors import FatalError
from felixresp.tools.display.escaping import printable
from felixresp.tools.display.jobs import CHANGES, NOT_ENDED, effect
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.jobs import APPLIES, end_cancelled, subcommand

_SUMMARIES = {
    "run": "run scheduled, retrying or suspended jobs now",
    "cancel": "delete unfinished jobs; running code is not killed",
    "dead-letter": "move retrying or scheduled jobs to the dead-letter queue",
}
_EPILOG = """
examples:
  felixresp jobs {0} mail 1797906491730-0
  felixresp jobs {0} mail 01a29bd4c552e0a1b6f3d98c47e25a10 --yes
  felixresp jobs {0} mail --task shop.send --pattern 5f0c2a9e
  felixresp jobs {0} mail --state scheduled --all

Name one job, or select the retrying or scheduled jobs of all partitions by
filters or with --all. The command counts them and asks once. It changes only
the jobs that it has counted, and exits with 1 if something was refused.
"""


def add_parsers(commands: Subparsers) -> None:
    for change, summary in _SUMMARIES.items():
        command = commands.add_parser(change, help=summary)
        describe(command, f"{summary.capitalize()}.", _EPILOG.format(change))
        add_queue(command)
        command.add_argument(
            "id", nargs="?", help="one job's entry ID or ticket, or its own ID"
        )
        add_selection(command)
        add_yes(command)
        command.set_defaults(act=_run, change=change)


def _run(server: Client, args: Namespace) -> int:
    refuse_empty_filters(args)
    is_many = bool(args.all or read_filter(args))
    if args.id is None and not is_many:  # The group was left out.
        args.group, args.id = None, args.group
    refuse_empty_ids(args.id)
    if is_many == (args.id is not None) or (args.limit is not None and not is_many):
        msg = "name one job, or else select jobs: by --task, --pattern, --text or --all"
        raise FatalError(msg)
    queue, change = find_queue(server, args), args.change
    if is_many:
        return change_matching(server, queue, args)
    job = named_job(server, queue, os.fsencode(args.id))
    if change == "dead-letter":
        return dead_letter(server, queue, job, args)
    wording = CHANGES[change]
    if job.state not in APPLIES[change]:
        msg = f"{printable(job.id)} is {job.state}. {wording.refusal}"
        raise FatalError(msg)
    if not args.json and (args.dry_run or not args.yes):
        print(*job_table(Terminal(), [job], queue.now), effect(change, job), sep="\n")
    if args.dry_run:
        return 0
    if not confirmed(f"{wording.verb} this job?", args):
        print("Nothing was changed.")
        return 1
    reply = server.ask(
        "XJOB", subcommand(change, job.state), job.key, queue.group, job.id
    )
    if not reply:
        msg = f"nothing was changed: {printable(job.id)} is no longer {job.state}"
        raise FatalError(msg)
    if change == "cancel" and (failed := server.run(end_cancelled(job.key, job))):
        part, error = failed
        print(f"{NOT_ENDED[part]}: {printable(error.encode())}", file=sys.stderr)
    id_ = reply if change == "run" else job.id
    print(json_line({"id": id_}) if args.json else f"{printable(id_)} {wording.done}.")
    return 0
