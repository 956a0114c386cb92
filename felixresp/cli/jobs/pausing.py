"""``felixresp pause`` and ``felixresp resume``."""

from __future__ import annotations

from argparse import ArgumentParser, Namespace
from collections.abc import Sequence
from typing import NamedTuple

from felixresp.cli.admin.confirmation import add_yes, confirmed
from felixresp.cli.admin.invocation import describe, perform
from felixresp.cli.failures import Parser
from felixresp.cli.jobs.lookup import add_queue, find_queue
from felixresp.cli.output.json_text import json_line
from felixresp.cli.server_argument import parse_with_server
from felixresp.client.connection import Client
from felixresp.client.errors import FatalError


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
    queue = find_queue(server, args)
    if not queue.stream.group_count:
        msg = f"{queue.name} has no group to {args.verb}"
        raise FatalError(msg)
    if not confirmed(f"{args.verb.capitalize()} {queue.name}?", args):
        print("Nothing was changed.")
        return 1
    server.ask("XGROUP", args.verb, *queue.target)
    state = {"key": queue.stream.key, "group": queue.group}
    line = json_line(state, paused=args.verb == "pause")
    print(line if args.json else f"{queue.name} is {args.verb}d.")
    return 0
