"""Cancel the jobs of one key, in an order that lets none of them start early."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache
from typing import TYPE_CHECKING

from felixresp.client import cancelling
from felixresp.client.round_trips import raise_first_error, run_trips
from felixresp.client.step_format import Parent
from felixresp.client.waking import wake_parents
from felixresp.job_format import GROUP, RESULT_TTL_S
from felixresp.tasks.connection import ConnectionPool

if TYPE_CHECKING:
    from felixresp.tasks.app import App

_STATES = "scheduled", "waiting", "retrying", "suspended"
# The last scan finds the jobs that hold the key, and any that have changed their state.
_SCANS = "SCHEDULED", "WAITING", "ALL"
_BATCH = 200
_PARENTS_MAX = 10_000


def cancel_jobs(app: App, stream: str, key: str, ttl_s: float | None) -> int:
    """Cancel the key's jobs in one stream, except running ones. Return their number."""

    @cache
    def ttl_of(task_name: str) -> float:
        if ttl_s is not None:
            return ttl_s
        task = app.find_task(task_name)
        return task.result_ttl if task else RESULT_TTL_S

    pool, count = app.server, 0
    # The cancelled jobs' parents are woken last. They may have this key too, and could
    # start before they are cancelled.
    parents: set[Parent] = set()

    for scan in _SCANS:
        for ids in _newest_first(pool, stream, scan, key):
            trips = cancelling.cancel_many(stream, ids, _STATES, ttl_of)
            cancelled, their_parents = run_trips(trips, pool.send)
            count += cancelled
            parents |= their_parents
            if len(parents) >= _PARENTS_MAX:
                run_trips(wake_parents(parents), pool.send)
                parents.clear()

    run_trips(wake_parents(parents), pool.send)
    return count


def _newest_first(
    pool: ConnectionPool, stream: str, scan: str, key: str
) -> Iterator[list[str]]:
    """Yield the key's entry IDs in batches, the newest batch first.

    A scan only goes forward, so a first pass notes the cursor of each batch.
    """

    def read(cursor: str) -> tuple[str, list[str]]:
        options = "KEY", key, "COUNT", _BATCH, "JUSTID"
        (reply,) = pool.send([("XJOB", "SCAN", stream, GROUP, scan, cursor, *options)])
        raise_first_error([reply], ignored=("NOGROUP",))
        return ("0", []) if isinstance(reply, Exception) else reply

    cursors, cursor = [], "0"
    while True:
        following, ids = read(cursor)
        if following == "0":
            break
        if ids:
            cursors.append(cursor)
        cursor = following

    yield ids
    for cursor in reversed(cursors):
        _, ids = read(cursor)
        yield ids
