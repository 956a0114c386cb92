"""``felixresp pause``."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Sequence

from felixresp.cli.admin.invocation import perform
from felixresp.cli.jobs.pausing import parser_for, set_paused
from felixresp.cli.server_argument import parse_with_server

_DESCRIPTION = "Deliver no jobs of a group until it is resumed. Running jobs finish."


def parser() -> ArgumentParser:
    return parser_for("pause", _DESCRIPTION)


def run(argv: Sequence[str]) -> int:
    return perform(set_paused, parse_with_server(parser(), argv))
