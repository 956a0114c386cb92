"""``felixresp repair``: keep all that is readable in a damaged data directory."""

from __future__ import annotations

import sys
from argparse import ArgumentParser, Namespace
from collections.abc import Sequence
from pathlib import Path

from felixresp.argument_types import non_blank
from felixresp.cli.admin.confirmation import add_yes
from felixresp.cli.failures import Parser, fail, raise_on_signals
from felixresp.cli.output.progress import Report
from felixresp.storage.base import StoreError
from felixresp.storage.local.repair.directory import Repair, prepared
from felixresp.storage.local.repair.report import DAMAGED
from felixresp.storage.stores import is_url
from felixresp.system.processes import interruptible_waits
from felixresp.system.support import require_posix

_DESCRIPTION = (
    "Repair the data directory of a stopped server. It lists what is lost, asks, and"
    " keeps the damaged files. Jobs that may be unfinished are delivered again."
)
_NO_URL = (
    "repair takes a data directory, not a URL; for damage in PostgreSQL, fail over to"
    " its standby, or restore its backup or one of `felixresp backup`"
)
_ANSWER_MAX = 100


def parser() -> ArgumentParser:
    result = Parser(prog="felixresp repair", description=_DESCRIPTION)
    result.add_argument(
        "directory", type=non_blank, metavar="DIR", help="the server's --dir"
    )
    result.add_argument(
        "--dry-run", action="store_true", help="only list what a repair would do"
    )
    add_yes(result)
    return result


@interruptible_waits()
def run(argv: Sequence[str]) -> int:
    args = parser().parse_args(argv)
    require_posix("`felixresp repair`")
    if is_url(args.directory):
        return fail(_NO_URL)

    # Signals become exceptions, so that the unfinished repaired copy is removed.
    raise_on_signals()
    progress = Report()
    try:
        with prepared(Path(args.directory), progress.count) as repair:
            if progress.counts:
                print(progress.line(), file=sys.stderr)
            status = _finish(repair, args)
            for damage in repair.damaged_users:
                status = fail(f"a repair cannot rebuild the stored users: {damage}")
            return status
    except StoreError as error:
        return fail(f"{error}; nothing was changed")


def _finish(repair: Repair, args: Namespace) -> int:
    if not (lines := repair.lines()):
        if repair.damaged_users:
            print(f"{DAMAGED}: only the stored users; nothing was changed", flush=True)
        else:
            print(f"{args.directory} is intact; nothing was changed")
        return 0

    print(*lines, sep="\n")
    if repair.is_lossless and not repair.damaged_users:
        print("all data can be kept")

    if args.dry_run:
        print("dry run: nothing was changed")
        return 0
    if not (args.yes or _is_confirmed(f"Repair {args.directory}?")):
        return fail("nothing was changed; answer yes, or pass --yes")

    kept = ", ".join(map(str, repair.install()))
    print(f"repaired {args.directory}; the damaged files and this report are in {kept}")
    return 0


def _is_confirmed(question: str) -> bool:
    """Ask, also without a terminal, as in ``docker run -i``."""
    print(f"{question} [y/N] ", end="", flush=True)
    answer = sys.stdin.buffer.readline(_ANSWER_MAX)
    if not (sys.stdin.isatty() and answer):
        print()
    return answer.strip().lower() in (b"y", b"yes")
