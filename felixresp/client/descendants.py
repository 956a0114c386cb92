"""Find out whether failed children may still have effects."""

from __future__ import annotations

from typing import Any

from felixresp.client.cancelling import UNFINISHED, Place
from felixresp.client.round_trips import RoundTrips, fields_of
from felixresp.client.step_format import children, steps_key
from felixresp.job_format import GROUP, job_id_of

_BATCH = 1000


def is_any_unfinished(places: list[Place]) -> RoundTrips[bool]:
    """Tell whether one of the jobs can run, or a child whose success would resume it.

    Queues that the user may not read are left out.
    """
    levels = []
    while places:
        jobs = yield from _read(places)
        if _has_unfinished(jobs):
            return True
        levels.append(list(jobs))
        places = yield from _failed_joins_children(jobs)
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


def _failed_joins_children(
    jobs: dict[Place, dict[str, Any]],
) -> RoundTrips[list[Place]]:
    keys = [steps_key(stream, job["id"]) for (stream, _), job in jobs.items()]
    below: list[Place] = []
    for at in range(0, len(keys), _BATCH):
        batch = keys[at : at + _BATCH]
        for key, names in zip(
            batch, (yield [("HKEYS", key) for key in batch]), strict=True
        ):
            for name in names if isinstance(names, list) else ():
                if name.startswith("failed:"):
                    (stored,) = yield [("HGETALL", key)]
                    sent = children(fields_of(stored), name.removeprefix("failed:"))
                    below += (child[1:] for child in sent)
    return below
