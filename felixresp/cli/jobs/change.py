"""``felixresp jobs run``, ``retry``, ``cancel`` and ``dead-letter``: their flags."""

from __future__ import annotations

import os
from argparse import Namespace

from felixresp.cli.admin.confirmation import add_yes
from felixresp.cli.admin.invocation import Subparsers, describe
from felixresp.cli.admin.queue_argument import add_queue, existing_queue, named_queue
from felixresp.cli.jobs.change_many import add_selection, change_matching
from felixresp.cli.jobs.change_one import change_one
from felixresp.cli.jobs.filters import (
    read_filter,
    refuse_empty_ids,
)
from felixresp.cli.jobs.lookup import named_job
from felixresp.cli.jobs.redriving import (
    NO_REDRIVE_FLAGS,
    add_redrive_flags,
    flag_for_steps,
)
from felixresp.client.errors import FatalError
from felixresp.tools.queries.bulk.action import STATES_OF
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.finding import find_job

_SUMMARIES = {
    "run": "run scheduled, retrying or suspended jobs now",
    "retry": "run failed jobs again now: retrying ones and dead letters",
    "cancel": "delete unfinished jobs; --kill also ends their code",
    "dead-letter": "move retrying or scheduled jobs to the dead-letter queue",
}
_ONE_WAY = (
    "name one job, or else select jobs: by --task, --key, --pattern, --text or --all"
)
_EPILOG = """
examples:
  felixresp jobs {0} mail 1797906491730-0
  felixresp jobs {0} mail 01a29bd4c552e0a1b6f3d98c47e25a10 --yes
  felixresp jobs {0} mail --task shop.send --pattern 5f0c2a9e
  felixresp jobs {0} mail --state {1} --all

Name one job, or select the jobs of all partitions by filters or with --all.
The command counts them, shows three, and asks once. It changes only
the jobs that it has counted, and exits with 1 if something was refused.
"""


def add_parsers(commands: Subparsers) -> None:
    for change, summary in _SUMMARIES.items():
        command = commands.add_parser(change, help=summary)
        epilog = _EPILOG.format(change, STATES_OF[change][1])
        describe(command, f"{summary.capitalize()}.", epilog)
        add_queue(command)
        command.add_argument(
            "id", nargs="?", help="entry ID, ticket or job ID of one job"
        )
        add_selection(command, change)
        add_yes(command)

        if change == "retry":
            add_redrive_flags(command)
        if change == "cancel":
            command.add_argument(
                "--kill",
                action="store_const",
                dest="change",
                const="kill",
                help="also end the running code of one job, and of its children",
            )
            command.add_argument(
                "--for-all-groups",
                action="store_true",
                help="with --yes, cancel even if other groups lose unfinished jobs or"
                " dead letters",
            )

        command.set_defaults(act=_run, change=change, **NO_REDRIVE_FLAGS)


def _run(server: Client, args: Namespace) -> int:
    refuse_empty_ids(args.group if args.id is None else args.id)

    is_many = bool(args.all or read_filter(args))
    # If the group was left out, argparse has taken the job's ID for the group.
    if args.id is None and not is_many:
        args.group, args.id = None, args.group
    if is_many == (args.id is not None) or (args.limit is not None and not is_many):
        # If only an ID was given, the error for a missing queue helps more.
        existing_queue(server, args.key)
        raise FatalError(_ONE_WAY)
    if is_many and args.change == "kill":
        msg = "--kill takes one job's ID: filters never select running jobs"
        raise FatalError(msg)

    if flag := flag_for_steps(args):
        if args.state not in (None, "dead"):
            msg = f"{flag} takes only dead letters: use jobs dead-letter first"
            raise FatalError(msg)
        args.state = "dead"

    queue = named_queue(server, args)
    if is_many:
        # A queue without groups accepts any word as the group's name. Refuse a word
        # that is a job's ID: the user has named a job and a selection.
        word = b"" if queue.group_names else queue.group
        if server.run(find_job(queue.keys, b"", word)):
            raise FatalError(_ONE_WAY)
        return change_matching(server, queue, args)

    job = named_job(server, queue, os.fsencode(args.id))
    if args.state not in (None, job.state):
        msg = f"nothing was changed: the job is {job.state}, not {args.state}"
        raise FatalError(msg)
    return change_one(server, queue, job, args)
