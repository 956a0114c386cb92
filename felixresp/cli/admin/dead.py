"""``felixresp dead``: dead letters, why they died, and what becomes of them."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Mapping, Sequence

from felixresp.cli.admin import dead_change, dead_list, entry
from felixresp.cli.admin.invocation import perform
from felixresp.cli.failures import Parser


def parser() -> ArgumentParser:
    return _parsers()[0]


def _parsers() -> tuple[ArgumentParser, Mapping[str, ArgumentParser]]:
    """That of the whole, and those of its commands."""
    made = Parser(
        prog="felixresp dead",
        description="Inspect, redrive or discard the jobs in a dead-letter queue (DLQ):"
        " those that used up their attempts or failed permanently.",
    )
    commands = made.add_subparsers(required=True, metavar="COMMAND")
    dead_list.add_parser(commands)
    entry.add_parser(commands)
    dead_change.add_parsers(commands)
    return made, commands.choices


def run(words: Sequence[str]) -> int:
    """The exit status."""
    whole, commands = _parsers()
    if words and words[0] in commands:
        # The whole would not take an ID behind a flag.
        given = commands[words[0]].parse_intermixed_args(words[1:])
    else:
        given = whole.parse_args(words)  # It ends here, with the help or an error.
    return perform(given.act, given)
