"""The other databases with queues: the request and reply of XOVERVIEW DATABASES."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass

from felixresp.client.errors import ReplyError
from felixresp.client.reply_maps import named
from felixresp.client.round_trips import RoundTrips
from felixresp.commands.glob import exactly
from felixresp.tools.queries.text_replies import as_bytes

_NAMES = 3


@dataclass(frozen=True, slots=True)
class Database:
    database: int
    queues: int
    names: Sequence[bytes]  # The names of the queues with most waiting jobs.
    waiting: int
    dead_letters: int
    complete: bool  # False if it has more queues than the server counts.


def other_databases(pattern: bytes = b"*") -> RoundTrips[list[Database]]:
    """Return the other databases with queues that match, most waiting jobs first.

    There are none if the user may not ask.
    """
    (reply,) = yield [("XOVERVIEW", "DATABASES", "MATCH", pattern)]
    if isinstance(reply, ReplyError):
        return []

    report = named(as_bytes(reply))
    waiting = defaultdict[int, Counter[bytes]](Counter)
    dead = Counter[int]()
    for db, name, jobs, letters in sorted(report["queues"]):
        waiting[db][name] += jobs
        dead[db] += letters

    found = [
        Database(
            database=db,
            queues=len(by_queue),
            names=[name for name, _ in by_queue.most_common(_NAMES)],
            waiting=by_queue.total(),
            dead_letters=dead[db],
            complete=db not in report["truncated"],
        )
        for db, by_queue in waiting.items()
    ]
    return sorted(found, key=lambda one: -one.waiting)


def databases_with(queue: bytes | None) -> RoundTrips[list[Database]]:
    """Return the other databases that have this queue; for None, any queue."""
    return other_databases(b"*" if queue is None else exactly(queue))
