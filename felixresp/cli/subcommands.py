"""The table of subcommands, which dispatch, ``--help`` and shell completion share."""

from __future__ import annotations

from collections.abc import Sequence
from importlib import import_module
from typing import TYPE_CHECKING, NamedTuple, Protocol, cast

if TYPE_CHECKING:
    from argparse import ArgumentParser


class Command(Protocol):
    def parser(self) -> ArgumentParser: ...

    def run(self, argv: Sequence[str], /) -> int:
        """Run with the arguments after the command's name; return the exit status."""


class Subcommand(NamedTuple):
    path: str  # MODULE or MODULE:NAME, relative to felixresp.cli.
    help: str

    def load(self) -> Command:
        """Import the module on demand, so that each command starts quickly."""
        place, _, name = self.path.partition(":")
        module = import_module(f"felixresp.cli.{place}")
        return cast("Command", getattr(module, name) if name else module)


SUBCOMMANDS = {
    "worker": Subcommand("worker", "run the tasks of a Python application"),
    "queues": Subcommand("admin.queues", "list queues and show which need attention"),
    "tasks": Subcommand("admin.tasks", "show which tasks fail or are slow"),
    "explain": Subcommand("admin.explain", "explain what blocks a queue, group or job"),
    "jobs": Subcommand("jobs.command", "list, count, run, cancel or enqueue jobs"),
    "keys": Subcommand("reports.keys", "list a queue's keys, largest backlog first"),
    "pause": Subcommand("jobs.pausing:PAUSE", "stop delivering a queue's jobs"),
    "resume": Subcommand("jobs.pausing:RESUME", "deliver a paused queue's jobs again"),
    "dead": Subcommand(
        "admin.dead.command", "list, show, redrive or discard dead letters"
    ),
    "find": Subcommand("reports.find", "find a job by ID, name or text, in any queue"),
    "workers": Subcommand("reports.workers", "list workers and what each is running"),
    "cron": Subcommand("reports.cron", "list cron schedules, or run one now"),
    "web": Subcommand("web", "serve the web dashboard and Prometheus metrics"),
    "ping": Subcommand("ping", "check whether a server is ready for clients"),
    "test": Subcommand("test.command", "run a test runner beside a temporary server"),
    "copy": Subcommand("copy.command", "copy keys from one running server to another"),
    "backup": Subcommand("backup", "back up a running server to a file"),
    "restore": Subcommand("restore", "restore a backup into an empty store"),
    "repair": Subcommand("repair", "keep what is readable in a damaged data directory"),
    "move": Subcommand("move", "copy a stopped server's data to another store"),
    "reset-users": Subcommand("reset_users", "drop a stopped server's stored users"),
    "shards": Subcommand("shards.command", "list or split the shards of a store"),
    "completion": Subcommand("completion", "print a shell completion script"),
    "help": Subcommand("help", "show this help, or the help of a command"),
}
