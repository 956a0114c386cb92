"""``felixresp pause`` and ``felixresp resume``."""

from __future__ import annotations

import os
import sys
from argparse import ArgumentParser, Namespace
from collections.abc import Sequence
from typing import NamedTuple

from felixresp.cli.admin.confirmation import add_yes, confirmed
from felixresp.cli.admin.invocation import describe, perform
from felixresp.cli.failures import Parser
from felixresp.cli.jobs.lookup import add_queue
from felixresp.cli.output.json_text import json_line
from felixresp.cli.server_argument import parse_with_server
from felixresp.client.errors import FatalError, ReplyError
from felixresp.tools.display.escaping import printable
from felixresp.tools.display.formatting import counted
from felixresp.tools.queries.connection import Client, checked
from felixresp.tools.queries.overview import Stream
from felixresp.tools.queries.queues import find_queue, keys_with


class _Command(NamedTuple):
    verb: str
    description: str

    def parser(self) -> ArgumentParser:
        command = Parser(prog=f"felixresp {self.verb}")
        describe(command, self.description, f"examples:\n  felixresp {self.verb} mail")
        add_queue(command)
        add_yes(command)
        command.set_defaults(verb=self.verb)
        return command

    def run(self, argv: Sequence[str]) -> int:
        return perform(_set_paused, parse_with_server(self.parser(), argv))


PAUSE = _Command(
    "pause", "Deliver no jobs of a group until it is resumed. Running jobs finish."
)
RESUME = _Command("resume", "Deliver the jobs of a paused group again.")


def _set_paused(server: Client, args: Namespace) -> int:
    key = os.fsencode(args.key)
    queue, _ = server.run(find_queue(key))
    if queue is None:
        msg = f"there is no stream {printable(key)}"
        raise FatalError(msg)
    group = _group(queue, args)
    keys, name = keys_with(queue, group), f"{printable(key)} {printable(group)}"
    where = f" in {counted(len(keys), 'partition')}" if len(keys) > 1 else ""
    if not confirmed(f"{args.verb.capitalize()} {name}{where}?", args):
        print("Nothing was changed.")
        return 1
    replies = server.ask_all([("XGROUP", args.verb, each, group) for each in keys])
    done = sum(not isinstance(reply, ReplyError) for reply in replies)
    if 0 < done < len(keys):
        share = f"only {done} of {len(keys)} partitions"
        print(f"{name} is {args.verb}d in {share}.", file=sys.stderr)
    checked(replies)
    state = {
        "key": key,
        "group": group,
        "paused": args.verb == "pause",
        "streams": keys,
    }
    print(json_line(state) if args.json else f"{name} is {args.verb}d{where}.")
    return 0


def _group(queue: Stream, args: Namespace) -> bytes:
    if not queue.groups:
        msg = f"{printable(queue.key)} has no group to {args.verb}"
        raise FatalError(msg)
    if args.group is None and len(queue.groups) > 1:
        names = ", ".join(printable(group.name) for group in queue.groups)
        msg = f"name one of the groups: {names}"
        raise FatalError(msg)
    return queue.groups[0].name if args.group is None else os.fsencode(args.group)
