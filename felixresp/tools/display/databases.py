"""Wording for the other databases that have queues."""

from __future__ import annotations

from collections.abc import Sequence

from felixresp.text.escaping import printable, truncate
from felixresp.text.formatting import counted
from felixresp.tools.display.hints import hint
from felixresp.tools.queries.reports.databases import Database

_NAME_COLUMNS = 30


def describe(one: Database) -> str:
    """Describe a database, as ``Database 2 has 1 queue (celery), with 9 waiting
    jobs``."""
    names = [truncate(printable(name), _NAME_COLUMNS) for name in one.names]
    if one.queues > len(names):
        names.append("…")
    queues = f"{_queues([one])} ({', '.join(names)})"
    return f"Database {one.database} has {queues}{_jobs([one])}"


def database_lines(
    found: Sequence[Database], command: str, *names: bytes, text: bool = False
) -> list[str]:
    """Return a line for each database, with the command that looks there. ``text`` adds
    ``--text`` to that command."""
    return [
        f"{describe(one)}: {hint(command, *names, database=one.database, text=text)}"
        for one in found
    ]


def summarize(found: Sequence[Database]) -> str:
    """Describe one or more databases in one line."""
    if len(found) == 1:
        return describe(found[0])
    *first, last = map(str, sorted(one.database for one in found))
    numbers = f"{', '.join(first)} and {last}"
    return f"Databases {numbers} have {_queues(found)}{_jobs(found)}"


def _queues(found: Sequence[Database]) -> str:
    queues = counted(sum(one.queues for one in found), "queue")
    return queues if all(one.complete for one in found) else f"at least {queues}"


def _jobs(found: Sequence[Database]) -> str:
    counts = (
        (sum(one.waiting for one in found), "waiting job"),
        (sum(one.dead_letters for one in found), "dead letter"),
    )
    jobs = " and ".join(counted(count, noun) for count, noun in counts if count)
    return f", with {jobs}" if jobs else ""
