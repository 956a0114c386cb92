"""``felixresp dead``: the parser and dispatch of the dead-letter commands."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Mapping, Sequence

from felixresp.cli.admin import entry
from felixresp.cli.admin.dead import change, listing
from felixresp.cli.admin.invocation import run_nested
from felixresp.cli.failures import Parser


def parser() -> ArgumentParser:
    return _parsers()[0]


def _parsers() -> tuple[ArgumentParser, Mapping[str, ArgumentParser]]:
    """Return the top-level parser, and the subcommands' parsers by name."""
    command = Parser(
        prog="felixresp dead",
        description="Inspect, redrive or discard the jobs in a dead-letter queue (DLQ):"
        " those that used up their attempts or failed permanently.",
    )
    commands = command.add_subparsers(required=True, metavar="COMMAND")
    listing.add_parser(commands)
    entry.add_parser(commands)
    change.add_parsers(commands)
    return command, commands.choices


def run(argv: Sequence[str]) -> int:
    return run_nested(*_parsers(), argv)
