"""Find out whether failed children may still have effects."""

from __future__ import annotations

from typing import NamedTuple

from felixresp.client.cancelling import UNFINISHED, Place
from felixresp.client.round_trips import RoundTrips, fields_of
from felixresp.client.step_format import child_places, open_joins, steps_key
from felixresp.job_format import GROUP, job_id_of

_BATCH = 1000


class _Job(NamedTuple):
    job_id: str
    state: str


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

    # Read the upper levels again, from the bottom up. A child resumes its parent before
    # it ends, so a parent may have become unfinished since it was read.
    for level in reversed(levels[:-1]):
        if _has_unfinished((yield from _read(level))):
            return True
    return False


def _has_unfinished(jobs: dict[Place, _Job]) -> bool:
    return any(job.state in UNFINISHED for job in jobs.values())


def _read(places: list[Place]) -> RoundTrips[dict[Place, _Job]]:
    """Return the state and job ID of those that exist."""
    jobs = {}
    for start in range(0, len(places), _BATCH):
        batch = places[start : start + _BATCH]
        rows = yield [("XJOB", "GET", stream, GROUP, id_) for stream, id_ in batch]
        for place, row in zip(batch, map(fields_of, rows), strict=True):
            if row:
                _, entry_id = place
                job_id = job_id_of(entry_id, fields_of(row["fields"]))
                jobs[place] = _Job(job_id, row["state"])
    return jobs


def _awaited_children(jobs: dict[Place, _Job]) -> RoundTrips[list[Place]]:
    """Return the children of the joins that these jobs have not ended."""
    keys = [steps_key(stream, job.job_id) for (stream, _), job in jobs.items()]
    children: list[Place] = []
    for start in range(0, len(keys), _BATCH):
        batch = keys[start : start + _BATCH]
        replies = yield [("HKEYS", key) for key in batch]
        for key, names in zip(batch, replies, strict=True):
            # Only the names were read. With empty values, open_joins() takes a join
            # that has raised ChildFailed for ended.
            present = dict.fromkeys(names if isinstance(names, list) else (), "")
            for step in open_joins(present):
                (stored,) = yield [("HGETALL", key)]
                children += child_places(fields_of(stored), step)
    return children
