"""``felixresp worker``: the command line of the task worker."""

from __future__ import annotations

import argparse
import re
from collections.abc import Sequence

from felixresp.cli.failures import Parser, fail
from felixresp.system.support import require_posix
from felixresp.worker_flags import add_flags

_DESCRIPTION = """\
Run the tasks of a felixresp.tasks App until SIGTERM or Ctrl-C.
See docs/guides/running-workers.md."""
_EXAMPLES = """\
examples:
  felixresp worker tasks:app --reload
  felixresp worker shop.tasks:app --processes 4 --concurrency 20 --queues mail,sms
"""
_APP = re.compile(r"\w+(\.\w+)*(:\w+)?")


def run(argv: Sequence[str]) -> int:
    command = parser()
    args = command.parse_args(argv)
    if not _APP.fullmatch(args.app) or args.app.partition(":")[0].endswith(".py"):
        command.error("name the app as MODULE:NAME, such as shop.tasks:app")
    require_posix("the worker")
    try:
        from felixresp.tasks import worker  # noqa: PLC0415  # Optional dependencies.
    except ImportError as error:
        return fail(error)
    return worker.run_command(args.app, vars(args))


def parser() -> argparse.ArgumentParser:
    command = Parser(
        prog="felixresp worker",
        description=_DESCRIPTION,
        epilog=_EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        # As for the server, a user's flags may follow those of an image or a unit file.
        last_flag_wins=True,
    )
    command.add_argument(
        "app",
        metavar="MODULE:NAME",
        help="the App, or a function that returns one (default NAME: app)",
    )
    add_flags(command)
    return command
