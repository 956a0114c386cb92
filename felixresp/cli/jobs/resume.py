"""``felixresp resume``."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Sequence

from felixresp.cli.admin.invocation import perform
from felixresp.cli.jobs.pausing import parser_for, set_paused
from felixresp.cli.server_argument import parse_with_server

_DESCRIPTION = "Deliver the jobs of a paused group again."


def parser() -> ArgumentParser:
    return parser_for("resume", _DESCRIPTION)


def run(argv: Sequence[str]) -> int:
    return perform(set_paused, parse_with_server(parser(), argv))
