"""``felixresp shards``: the parser and dispatch of the commands for shards."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Sequence

from felixresp.cli.failures import Parser, fail
from felixresp.cli.shards import grow, listing
from felixresp.storage.base import StoreError
from felixresp.system.support import require_posix


def parser() -> ArgumentParser:
    command = Parser(
        prog="felixresp shards",
        description="Inspect or split the shards of a store;"
        " see docs/operate/scaling-out.md.",
    )
    commands = command.add_subparsers(required=True, metavar="COMMAND")
    listing.add_parser(commands)
    grow.add_parser(commands)
    return command


def run(argv: Sequence[str]) -> int:
    args = parser().parse_args(argv)
    require_posix("`felixresp shards`")
    try:
        status: int = args.act(args)
    except StoreError as error:
        return fail(error)
    return status
