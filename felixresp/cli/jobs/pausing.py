"""``felixresp pause`` and ``felixresp resume``."""

from __future__ import annotations

import sys
from argparse import ArgumentParser, Namespace
from collections.abc import Sequence
from typing import NamedTuple

from felixresp.cli.admin.confirmation import add_yes, confirmed
from felixresp.cli.admin.invocation import describe, perform
from felixresp.cli.admin.queue_argument import (
    add_queue,
    named_queue,
    queue_name,
    require_group,
)
from felixresp.cli.failures import Parser
from felixresp.cli.jobs.filters import add_key
from felixresp.cli.jobs.key_pausing import (
    mention_paused_keys,
    parse_duration,
    set_key_paused,
)
from felixresp.cli.output.json_text import json_line
from felixresp.cli.server_argument import parse_with_server
from felixresp.text.formatting import counted
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.queues.groups import pause_or_resume

_EPILOG = """
examples:
  felixresp {0} mail
  felixresp {0} hooks --key customer-7
"""


class _Command(NamedTuple):
    verb: str
    description: str

    def parser(self) -> ArgumentParser:
        command = Parser(prog=f"felixresp {self.verb}")
        describe(command, self.description, _EPILOG.format(self.verb))
        add_queue(command)
        add_key(command, f"{self.verb} only the jobs with this key")
        if self.verb == "pause":
            command.add_argument(
                "--for",
                dest="for_ms",
                type=parse_duration,
                metavar="DURATION",
                help="with --key: resume after this time, such as 30s, 10m, 2h or 7d;"
                " it never shortens a pause",
            )
        add_yes(command)
        command.set_defaults(verb=self.verb, for_ms=0)
        return command

    def run(self, argv: Sequence[str]) -> int:
        parser = self.parser()
        args = parse_with_server(parser, argv)
        if args.for_ms and args.job_key is None:
            parser.error("--for needs --key: a group stays paused until it is resumed")
        return perform(_set_paused if args.job_key is None else set_key_paused, args)


PAUSE = _Command(
    "pause",
    "Deliver no jobs of a group or key until it is resumed. Running jobs finish.",
)
RESUME = _Command("resume", "Deliver the jobs of a paused group or key again.")


def _set_paused(server: Client, args: Namespace) -> int:
    queue = named_queue(server, args)
    require_group(queue, f"to {args.verb}")

    keys, group, name = queue.group_keys, queue.group, queue_name(queue)
    where = f" in {counted(len(keys), 'partition')}" if len(keys) > 1 else ""
    if not confirmed(f"{args.verb.capitalize()} {name}{where}?", args):
        print("Nothing was changed.")
        return 1

    errors = server.run(pause_or_resume(args.verb, keys, group))
    done = len(keys) - len(errors)
    if 0 < done < len(keys):
        share = f"only {done} of {len(keys)} partitions"
        print(f"{name} is {args.verb}d in {share}.", file=sys.stderr)
    if errors:
        raise errors[0]

    state = {
        "key": queue.key,
        "group": group,
        "paused": args.verb == "pause",
        "streams": keys,
    }
    print(json_line(state) if args.json else f"{name} is {args.verb}d{where}.")
    if args.verb == "resume" and not args.json:
        mention_paused_keys(queue)
    return 0
