"""A command's HELP, which lists the grammar and summary of each subcommand's row."""

from __future__ import annotations

from collections.abc import Iterable

from felixresp.commands.args import Args
from felixresp.commands.context import Context
from felixresp.commands.row import Row
from felixresp.protocol.reply import Reply, Simple


def help_row(name: str, group: str, since: str, category: str = "") -> Row:
    traits, summary = f"loading stale {category}", "Lists the subcommands."
    return Row(f"{name}|HELP", _help, 2, traits, None, group, since, "O(1)", summary)


def help_reply(name: str, rows: Iterable[Row]) -> Reply:
    lines = [f"{name} <subcommand> [<argument> ...], with one of these subcommands:"]
    for row in sorted(rows, key=lambda row: row.name.endswith(b"|help")):
        lines += row.syntax.partition("|")[2], f"    {row.summary}"
    return [Simple(line.encode()) for line in lines]


def _help(ctx: Context, args: Args) -> Reply:
    command = ctx.server.users.catalog.commands[args.argv[0].lower()]
    rows = (each.row for each in command.subcommands.values())
    return help_reply(command.name.decode().upper(), rows)
