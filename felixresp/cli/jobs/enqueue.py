"""``felixresp jobs enqueue``: add a task job, or an entry with any fields."""

from __future__ import annotations

import os
from argparse import Namespace
from contextlib import suppress

from felixresp.cli.admin.confirmation import add_yes, confirmed
from felixresp.cli.admin.invocation import Subparsers, describe
from felixresp.cli.admin.queue_argument import existing_queue
from felixresp.cli.failures import warn
from felixresp.cli.output.json_text import json_line
from felixresp.client.errors import FatalError, ReplyError
from felixresp.client.round_trips import fields_of
from felixresp.job_format import CELERY, GROUP, job_id_at, library_of
from felixresp.text.escaping import printable
from felixresp.tools.display.jobs import content
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.finding import jobs_at
from felixresp.tools.queries.new_job import (
    add_job,
    check_fields,
    ineffective_fields,
    new_fields,
    stream_for,
)
from felixresp.tools.queries.text_replies import as_text

_DESCRIPTION = (
    "Enqueue a call of a task, or a job with any fields. The queue must exist."
)
_EPILOG = """
examples:
  felixresp jobs enqueue mail shop.send --args '["ann"]' --kwargs '{"order": 17}'
  felixresp jobs enqueue mail shop.digest --field run_after=+60000 --yes
  felixresp jobs enqueue events --field kind=ping
"""


def add_parser(commands: Subparsers) -> None:
    command = commands.add_parser("enqueue", help="enqueue a job")
    describe(command, _DESCRIPTION, _EPILOG)
    command.add_argument(
        "key", metavar="queue", help="name of the queue, or one partition's key"
    )
    command.add_argument("task", nargs="?", default="", help="name of the task")
    command.add_argument(
        "--args", default="", metavar="JSON", help="the task's arguments, as an array"
    )
    command.add_argument(
        "--kwargs", default="", metavar="JSON", help="its keyword arguments, an object"
    )
    command.add_argument(
        "--field",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="a field of the job, such as priority=5; may be repeated",
    )
    add_yes(command)
    command.set_defaults(act=_run)


def _run(server: Client, args: Namespace) -> int:
    found = existing_queue(server, args.key)
    name, streams, now = found.key, found.queue.streams, found.now
    task, positional, keywords, *pairs = map(
        os.fsencode, (args.task, args.args, args.kwargs, *args.field)
    )
    try:
        fields = new_fields(task, positional, keywords, pairs, job_id_at(now).encode())
        check_fields(fields, found, names_task=bool(task))
        key = stream_for(name, [stream.key for stream in streams], fields)
    except ValueError as error:
        raise FatalError(str(error)) from None

    # Celery's workers make a dead letter of each entry that has no message for them.
    if b"message" not in dict(fields) and _is_of_celery(server, key):
        msg = f"{printable(name)} is a Celery queue: send the task with celery call"
        raise FatalError(msg)

    for sentence in ineffective_fields(fields, found, key):
        warn(sentence)
    if not confirmed(f"Enqueue {content(fields)} in {printable(key)}?", args):
        print("Nothing was enqueued.")
        return 1
    added = server.run(add_job(key, fields))
    if added is None:
        msg = f"nothing was enqueued: {printable(key)} no longer exists"
        raise FatalError(msg)

    job = printable(added.id) + ("" if key == name else f" in {printable(key)}")
    if args.json:
        job_id = dict(fields).get(b"id")
        if added.is_duplicate:
            job_id = _own_id(server, key, found.group, added.id)
        own = {"job_id": job_id} if task else {}
        print(json_line({"id": added.id}, **own, key=key, added=not added.is_duplicate))
    elif added.is_duplicate:
        print(f"Nothing was added: job {job} has this unique value, and still waits.")
    else:
        print(f"Enqueued {job}.")
    return 0


def _own_id(server: Client, key: bytes, group: bytes, id_: bytes) -> bytes | None:
    """Return a job's own ID, unless the job is gone or the user may not read it."""
    with suppress(ReplyError):
        for job in server.run(jobs_at([key], group, id_)):
            return job.own_id
    return None


def _is_of_celery(server: Client, key: bytes) -> bool:
    with suppress(ReplyError):  # The group is missing, or the user may not see it.
        reply = server.ask("XGROUP", "CONFIG", "GET", key, GROUP, "*")
        return library_of(GROUP, fields_of(as_text(reply))) == CELERY
    return False
