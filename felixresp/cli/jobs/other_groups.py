"""Keep a cancel from taking jobs from other groups unless the user knows of it."""

from __future__ import annotations

from argparse import Namespace

from felixresp.cli.output.terminal import Terminal
from felixresp.client.errors import FatalError
from felixresp.tools.display import bulk
from felixresp.tools.queries.bulk.other_groups import Losses, OtherGroups
from felixresp.tools.queries.connection import Client


def check_losses(server: Client, others: OtherGroups, args: Namespace) -> Losses:
    """Count what other groups would lose. Raises FatalError if they would lose jobs,
    and the user neither sees the preview nor has allowed that."""
    has_preview = args.dry_run or not args.yes
    if args.for_all_groups and not has_preview:
        return {}

    terminal = Terminal()
    terminal.show_progress("checking other groups")
    for step in others.steps():
        server.run(step)
    terminal.show_progress("")

    if others.losses and not has_preview:
        msg = (
            "nothing was changed: a cancel deletes the jobs for all groups, and"
            f" {bulk.losses(others.losses)} To allow that, add --for-all-groups"
        )
        raise FatalError(msg)
    return others.losses


def json_losses(losses: Losses) -> dict[str, object]:
    rows = [
        {"group": group, "unfinished": 0, "dead": 0, **counts}
        for group, counts in sorted(losses.items())
    ]
    return {"other_groups": rows}
