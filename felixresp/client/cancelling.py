"""Cancel a job in any unfinished state, with the children that it waits for."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import groupby, islice
from operator import itemgetter
from typing import Any

from felixresp.client.job_format import GROUP, job_id_of, result_key, store_result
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
_BATCH = 100

Place = tuple[str, str]  # A stream, and an entry's ID or a ticket.


def read_jobs(places: list[Place]) -> RoundTrips[list[dict[str, Any]]]:
    """The map of XJOB GET for each. It is empty if the job, or its queue, is gone."""
    replies = yield [("XJOB", "GET", stream, GROUP, id_) for stream, id_ in places]
    raise_first_error(replies, ignored=("NOGROUP",))
    return list(map(fields_of, replies))


def cancel(place: Place, ttl_s: float) -> RoundTrips[bool]:
    """Return whether the job was unfinished."""
    was_unfinished, below = yield from _delete(place[0], [place[1]], ttl_s)
    yield from _delete_all(below)
    return was_unfinished


def discard_steps(
    stream: str, job_id: str, known: Mapping[str, str] | None = None
) -> RoundTrips[None]:
    """For a job that has been deleted. ``known`` are fields that its hash has had."""
    key = steps_key(stream, job_id)
    stored, _ = yield from in_transaction(("HGETALL", key), ("DEL", key))
    fields = {**(known or {}), **fields_of(stored)}
    yield from _delete_all((yield from _end_joins(stream, job_id, fields)))


def discard_all_steps(stream: str, job_ids: Sequence[str]) -> RoundTrips[None]:
    """Like discard_steps(), with few round trips."""
    for at in range(0, len(job_ids), _BATCH):
        keys = {one: steps_key(stream, one) for one in job_ids[at : at + _BATCH]}
        reads = (("HGETALL", key) for key in keys.values())
        replies = yield from in_transaction(*reads, ("DEL", *keys.values()))
        below = []
        for job_id, stored in zip(keys, replies, strict=False):
            below += yield from _end_joins(stream, job_id, fields_of(stored))
        yield from _delete_all(below)


def _delete_all(places: list[Place]) -> RoundTrips[None]:
    while places:
        below: list[Place] = []
        for stream, group in groupby(sorted(places), itemgetter(0)):
            while batch := [entry_id for _, entry_id in islice(group, _BATCH)]:
                below += (yield from _delete(stream, batch, RESULT_TTL_S))[1]
        places = below


def _delete(
    stream: str, entry_ids: list[str], ttl_s: float
) -> RoundTrips[tuple[bool, list[Place]]]:
    """Return whether the first was unfinished, and the children of all."""
    found = yield from read_jobs([(stream, one) for one in entry_ids])
    jobs = {
        entry_id: job_id_of(entry_id, fields_of(job["fields"]))
        for entry_id, job in zip(entry_ids, found, strict=True)
        if job.get("state") in UNFINISHED
    }
    if not jobs:
        return False, []
    results = yield from ask(*(("GET", result_key(stream, j)) for j in jobs.values()))
    keys = [steps_key(stream, job_id) for job_id in jobs.values()]
    commands: list[Command] = [("XJOB", "GET", stream, GROUP, entry_ids[0])]
    commands += [("HGETALL", key) for key in keys]
    commands += [("DEL", *keys), ("XDELEX", stream, "DELREF", "IDS", len(jobs), *jobs)]
    for job_id, result in zip(jobs.values(), results, strict=True):
        if result and "SUCCESSFUL" not in result[:30]:  # From before a redrive.
            commands.append(("DELEX", result_key(stream, job_id), "IFEQ", result))
        commands += store_result(stream, job_id, ttl_s, "CANCELLED")
    first, *replies = yield from in_transaction(*commands)
    below = []
    for job_id, stored in zip(jobs.values(), replies, strict=False):
        below += yield from _end_joins(stream, job_id, fields_of(stored))
    return fields_of(first).get("state") in (*UNFINISHED, "dead"), below


def _end_joins(
    stream: str, job_id: str, fields: Mapping[str, str]
) -> RoundTrips[list[Place]]:
    names = open_joins(fields)
    yield from ask(*(("DEL", join_key(stream, job_id, name)) for name in names))
    return [child[1:] for name in names for child in children(fields, name)]
