"""Cancel a job in any unfinished state, with the children that it waits for."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from felixresp.client.job_format import job_id_of, result_key, store_result
from felixresp.client.round_trips import (
    Command,
    RoundTrips,
    ask,
    fields_of,
    in_transaction,
    raise_first_error,
)
from felixresp.client.step_format import children, join_key, open_joins, steps_key

UNFINISHED = "scheduled", "waiting", "running", "retrying", "suspended"
RESULT_TTL_S = 3600  # Where the task's own result_ttl is not known.
_GROUP = "workers"
_BATCH = 100

Place = tuple[str, str]  # A stream, and an entry's ID or a ticket.


def read_jobs(places: list[Place]) -> RoundTrips[list[dict[str, Any]]]:
    """The map of XJOB GET for each. It is empty if the job, or its queue, is gone."""
    replies = yield [("XJOB", "GET", stream, _GROUP, id_) for stream, id_ in places]
    raise_first_error(replies, ignored=("NOGROUP",))
    return list(map(fields_of, replies))


def cancel(place: Place, ttl_s: float) -> RoundTrips[bool]:
    """Return whether the job was unfinished."""
    count, below = yield from _delete([place], ttl_s)
    yield from _delete_all(below)
    return bool(count)


def discard_steps(
    stream: str, job_id: str, known: Mapping[str, str] | None = None
) -> RoundTrips[None]:
    """For a job that has been deleted. ``known`` are fields that its hash has had."""
    key = steps_key(stream, job_id)
    stored, _ = yield from in_transaction(("HGETALL", key), ("DEL", key))
    fields = {**(known or {}), **fields_of(stored)}
    yield from _delete_all((yield from _end_joins(stream, job_id, fields)))


def _delete_all(places: list[Place]) -> RoundTrips[None]:
    while places:
        batch, places[-_BATCH:] = places[-_BATCH:], []
        places += (yield from _delete(batch, RESULT_TTL_S))[1]


def _delete(places: list[Place], ttl_s: float) -> RoundTrips[tuple[int, list[Place]]]:
    """Return how many were unfinished, and their children."""
    found = yield from read_jobs(places)
    jobs = [
        (*place, job_id_of(place[1], fields_of(job["fields"])))
        for place, job in zip(places, found, strict=True)
        if job.get("state") in UNFINISHED
    ]
    results = yield from ask(*(("GET", result_key(one[0], one[2])) for one in jobs))
    commands: list[Command] = []
    ends = []
    for (stream, entry_id, job_id), result in zip(jobs, results, strict=True):
        key = steps_key(stream, job_id)
        commands += [("MULTI",), ("XJOB", "GET", stream, _GROUP, entry_id)]
        commands += [("HGETALL", key), ("DEL", key)]
        commands += [("XDELEX", stream, "DELREF", "IDS", 1, entry_id)]
        if result and "SUCCESSFUL" not in result[:30]:  # From before a redrive.
            commands += [("DELEX", result_key(stream, job_id), "IFEQ", result)]
        commands += [*store_result(stream, job_id, ttl_s, "CANCELLED"), ("EXEC",)]
        ends.append(len(commands) - 1)
    replies = yield from ask(*commands)
    count, below = 0, []
    for (stream, _, job_id), end in zip(jobs, ends, strict=True):
        job, stored = map(fields_of, replies[end][:2])
        count += job.get("state") in (*UNFINISHED, "dead")
        below += yield from _end_joins(stream, job_id, stored)
    return count, below


def _end_joins(
    stream: str, job_id: str, fields: Mapping[str, str]
) -> RoundTrips[list[Place]]:
    names = open_joins(fields)
    yield from ask(*(("DEL", join_key(stream, job_id, name)) for name in names))
    return [child[1:] for name in names for child in children(fields, name)]
