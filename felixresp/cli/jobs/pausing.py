"""What ``felixresp pause`` and ``felixresp resume`` share."""

from __future__ import annotations

from argparse import ArgumentParser, Namespace

from felixresp.cli.admin.confirmation import add_yes, confirmed
from felixresp.cli.admin.invocation import describe
from felixresp.cli.failures import Parser
from felixresp.cli.jobs.lookup import add_queue, find_queue
from felixresp.cli.output.json_text import json_line
from felixresp.client.connection import Client
from felixresp.client.errors import FatalError


def parser_for(verb: str, description: str) -> ArgumentParser:
    command = Parser(prog=f"felixresp {verb}")
    describe(command, description, f"examples:\n  felixresp {verb} mail")
    add_queue(command)
    add_yes(command)
    command.set_defaults(verb=verb)
    return command


def set_paused(server: Client, args: Namespace) -> int:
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
