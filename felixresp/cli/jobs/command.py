"""``felixresp jobs``: the parser and dispatch of the commands on jobs."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Mapping, Sequence

from felixresp.cli.admin.invocation import run_nested
from felixresp.cli.failures import Parser
from felixresp.cli.jobs import change, enqueue, listing, summary


def parser() -> ArgumentParser:
    return _parsers()[0]


def _parsers() -> tuple[ArgumentParser, Mapping[str, ArgumentParser]]:
    command = Parser(
        prog="felixresp jobs",
        description="List and search the jobs of a queue; run, retry or cancel them,"
        " make them dead letters, or enqueue one.",
    )
    commands = command.add_subparsers(required=True, metavar="COMMAND")
    listing.add_parsers(commands)
    summary.add_parser(commands)
    change.add_parsers(commands)
    enqueue.add_parser(commands)
    return command, commands.choices


def run(argv: Sequence[str]) -> int:
    return run_nested(*_parsers(), argv)
