"""``felixresp help [COMMAND]``: the same as ``--help``, for the server or a command."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Sequence

from felixresp.cli.failures import Parser
from felixresp.cli.flags import settings_parser
from felixresp.cli.subcommands import SUBCOMMANDS


def parser() -> ArgumentParser:
    result = Parser(
        prog="felixresp help", description="Show the help of the server or a command."
    )
    result.add_argument(
        "command",
        nargs="?",
        choices=list(SUBCOMMANDS),
        metavar="COMMAND",
        help="the command to describe (default: the server, with a list of commands)",
    )
    result.add_argument(
        "subcommand",
        nargs="*",
        default=[],
        metavar="SUBCOMMAND",
        help="the subcommand to describe, as in: felixresp help dead list",
    )
    return result


def run(argv: Sequence[str]) -> int:
    args = parser().parse_args(argv)
    if args.command is None:
        settings_parser().print_help()
        return 0
    return SUBCOMMANDS[args.command].load().run([*args.subcommand, "--help"])
