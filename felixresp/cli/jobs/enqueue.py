"""``felixresp jobs enqueue``: add a task job, or an entry with any fields."""

from __future__ import annotations

import os
from argparse import Namespace
from contextlib import suppress
from itertools import chain

from felixresp.cli.admin.confirmation import add_yes, confirmed
from felixresp.cli.admin.invocation import Subparsers, describe
from felixresp.cli.admin.queue_argument import existing_queue
from felixresp.cli.output.json_text import json_line
from felixresp.client.errors import FatalError, ReplyError
from felixresp.client.round_trips import fields_of
from felixresp.job_format import CELERY, GROUP, library_of
from felixresp.text.escaping import printable
from felixresp.tools.display.jobs import content
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.jobs import new_fields, stream_for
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
        fields = new_fields(task, positional, keywords, pairs, now)
        key = stream_for(name, [stream.key for stream in streams], fields)
    except ValueError as error:
        raise FatalError(str(error)) from None

    # Celery's workers make a dead letter of each entry that has no message for them.
    if b"message" not in dict(fields) and _is_of_celery(server, key):
        msg = f"{printable(name)} is a Celery queue: send the task with celery call"
        raise FatalError(msg)

    if not confirmed(f"Enqueue {content(fields)} in {printable(key)}?", args):
        print("Nothing was enqueued.")
        return 1
    id_ = server.ask("XJOB", "ADD", key, *chain.from_iterable(fields))
    if id_ is None:
        msg = f"nothing was enqueued: {printable(key)} no longer exists"
        raise FatalError(msg)
    own = {"job_id": dict(fields).get(b"id")} if task else {}
    where = "" if key == name else f" in {printable(key)}"
    line = json_line({"id": id_}, **own, key=key)
    print(line if args.json else f"Enqueued {printable(id_)}{where}.")
    return 0


def _is_of_celery(server: Client, key: bytes) -> bool:
    with suppress(ReplyError):  # The group is missing, or the user may not see it.
        reply = server.ask("XGROUP", "CONFIG", "GET", key, GROUP, "*")
        return library_of(GROUP, fields_of(as_text(reply))) == CELERY
    return False
