"""Ask before a change, unless ``--yes`` was given."""

from __future__ import annotations

import sys
from argparse import ArgumentParser, Namespace

from felixresp.client.errors import FatalError


def add_yes(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--yes", action="store_true", help="do not ask for confirmation"
    )


def confirmed(question: str, args: Namespace) -> bool:
    """Return whether the user agrees. Raises FatalError if there is nobody to ask."""
    if args.yes:
        return True
    if args.json or not sys.stdin.isatty():
        flags = "--yes or --dry-run" if "dry_run" in args else "--yes"
        msg = f"cannot ask for confirmation: pass {flags}"
        raise FatalError(msg)

    try:
        answer = input(f"{question} [y/N] ")
    except EOFError:
        print()
        return False
    return answer.strip().lower() in ("y", "yes")
