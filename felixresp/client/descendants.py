"""Find out whether failed children may still have effects."""

from __future__ import annotations

from typing import Any

from felixresp.client.cancelling import UNFINISHED, Place
from felixresp.client.round_trips import RoundTrips, fields_of
from felixresp.client.step_format import children, open_joins, steps_key
from felixresp.job_format import GROUP, job_id_of

_BATCH = 1000


def is_any_unfinished(places: list[Place]) -> RoundTrips[bool]:
    """Tell whether one of the jobs can run, or a child that it was waiting for.

    Queues that the user may not read are left out.
    """
    levels = []
    while places:
        jobs = yield from _read(places)
        if _has_unfinished(jobs):
            return True
        levels.append(list(jobs))
        places = yield from _awaited_children(jobs)
    for level in reversed(levels[:-1]):  # A child resumes its parent before it ends.
        if _has_unfinished((yield from _read(level))):
            return True
    return False


def _has_unfinished(jobs: dict[Place, dict[str, Any]]) -> bool:
    return any(job["state"] in UNFINISHED for job in jobs.values())


def _read(places: list[Place]) -> RoundTrips[dict[Place, dict[str, Any]]]:
    """Return the state and job ID of those that exist."""
    jobs = {}
    for at in range(0, len(places), _BATCH):
        batch = places[at : at + _BATCH]
        rows = yield [("XJOB", "GET", stream, GROUP, id_) for stream, id_ in batch]
        for place, row in zip(batch, map(fields_of, rows), strict=True):
            if row:
                job_id = job_id_of(place[1], fields_of(row["fields"]))
                jobs[place] = {"state": row["state"], "id": job_id}
    return jobs


def _awaited_children(jobs: dict[Place, dict[str, Any]]) -> RoundTrips[list[Place]]:
    """Return the children of the joins that these jobs have not ended."""
    keys = [steps_key(stream, job["id"]) for (stream, _), job in jobs.items()]
    below: list[Place] = []
    for at in range(0, len(keys), _BATCH):
        batch = keys[at : at + _BATCH]
        replies = yield [("HKEYS", key) for key in batch]
        for key, names in zip(batch, replies, strict=True):
            # With empty values, a join that has raised counts as ended.
            present = dict.fromkeys(names if isinstance(names, list) else (), "")
            for step in open_joins(present):
                (stored,) = yield [("HGETALL", key)]
                below += (child[1:] for child in children(fields_of(stored), step))
    return below
