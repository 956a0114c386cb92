"""``felixresp jobs run`` and ``cancel``: show the job, confirm, and change it."""

from __future__ import annotations

import os
import sys
from argparse import Namespace

from felixresp.cli.admin.confirmation import add_yes, confirmed
from felixresp.cli.admin.invocation import Subparsers, describe
from felixresp.cli.jobs.listing import job_table
from felixresp.cli.jobs.lookup import add_job, find_job, find_queue
from felixresp.cli.output.json_text import json_line
from felixresp.cli.output.terminal import Terminal
from felixresp.client.connection import Client
from felixresp.client.errors import FatalError
from felixresp.client.jobs import APPLIES, end_cancelled, subcommand
from felixresp.display.escaping import printable
from felixresp.display.jobs import CHANGES, NOT_ENDED, effect

_SUMMARIES = {
    "run": "run a scheduled, retrying or suspended job now",
    "cancel": "delete an unfinished job; running code is not killed",
}
_EPILOG = """
examples:
  felixresp jobs {0} mail 1797906491730-0
  felixresp jobs {0} mail 01a29bd4c552e0a1b6f3d98c47e25a10 --yes
"""


def add_parsers(commands: Subparsers) -> None:
    for change, summary in _SUMMARIES.items():
        command = commands.add_parser(change, help=summary)
        describe(command, f"{summary.capitalize()}.", _EPILOG.format(change))
        add_job(command)
        add_yes(command)
        command.set_defaults(act=_run, change=change)


def _run(server: Client, args: Namespace) -> int:
    queue, change, wording = find_queue(server, args), args.change, CHANGES[args.change]
    job = find_job(server, queue, os.fsencode(args.id))
    if job.state not in APPLIES[change]:
        msg = f"{printable(job.id)} is {job.state}. {wording.refusal}"
        raise FatalError(msg)
    if not (args.yes or args.json):
        print(*job_table(Terminal(), [job], queue.now), effect(change, job), sep="\n")
    if not confirmed(f"{wording.verb} this job?", args):
        print("Nothing was changed.")
        return 1
    reply = server.ask("XJOB", subcommand(change, job.state), *queue.target, job.id)
    if not reply:
        msg = f"nothing was changed: {printable(job.id)} is no longer {job.state}"
        raise FatalError(msg)
    if change == "cancel" and (
        failed := server.run(end_cancelled(queue.stream.key, job))
    ):
        part, error = failed
        print(f"{NOT_ENDED[part]}: {printable(error.encode())}", file=sys.stderr)
    id_ = reply if change == "run" else job.id
    print(json_line({"id": id_}) if args.json else f"{printable(id_)} {wording.done}.")
    return 0
