"""The panels below a queue's jobs: its workers, its stream and its settings."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from felixresp.client.errors import ReplyError
from felixresp.client.reply_maps import named, read_map
from felixresp.client.round_trips import RoundTrips
from felixresp.tools.display.explanations import entry_state, oldest_title
from felixresp.tools.display.group_settings import setting_rows
from felixresp.tools.display.scheduling import held_by, stream_settings
from felixresp.tools.queries.details import Worker
from felixresp.tools.queries.jobs import Job
from felixresp.tools.queries.queues.groups import (
    as_description,
    list_claims,
    list_workers,
    oldest_position,
)
from felixresp.tools.queries.queues.lease_advice import advise_leases
from felixresp.tools.queries.queues.schedules import read_schedules
from felixresp.tools.queries.text_replies import as_bytes
from felixresp.tools.web.queue_view import QueueView
from felixresp.tools.web.visit import Visit

ROWS = 20
_CLAIMS = 100


async def read_panels(visit: Visit, queue: QueueView, skip: int) -> Mapping[str, Any]:
    """Read each panel, and leave out one that the user may not read."""
    run, stream = visit.session.server.run, queue.found.queue
    panels: dict[str, Any] = {
        "timetable": await run(read_schedules(stream, with_jobs=False)),
        # A task queue gets no note on its oldest needed entry, as that holds no other
        # entry back.
        "held_by": "" if queue.found.is_of_tasks else held_by(stream),
        "stream_settings": stream_settings(stream),
        **dict.fromkeys(("workers", "oldest", "settings", "lease_advice", "groups")),
    }

    with suppress(ReplyError):
        panels["groups"] = await _unlisted_groups(visit, queue)

    if queue.described:
        panels["settings"] = setting_rows(
            queue.described, is_of_tasks=queue.found.is_of_tasks, with_retries=True
        )
        panels["lease_advice"] = advise_leases(stream, queue.described, queue.now)
        with suppress(ReplyError):
            panels["workers"] = await run(_workers(queue, skip, visit.name("worker")))
        with suppress(ReplyError):
            panels["oldest"] = await run(_oldest(queue))
    return panels


def _workers(queue: QueueView, skip: int, chosen: bytes) -> RoundTrips[dict[str, Any]]:
    keys, group = list(queue.described), queue.group
    workers = yield from list_workers(keys, group, skip, ROWS + 1)
    claims = (yield from list_claims(keys, group, chosen, _CLAIMS)) if chosen else ()

    return {
        "rows": workers[:ROWS],
        "jobs": (yield from _longest_jobs(workers[:ROWS], group)),
        "skip": skip,
        "previous": max(skip - ROWS, 0),
        "next": skip + ROWS if len(workers) > ROWS else 0,
        "chosen": chosen,
        "claims": claims,
        "are_claims_cut": len(claims) == _CLAIMS,
    }


def _longest_jobs(
    workers: Sequence[Worker], group: bytes
) -> RoundTrips[Mapping[bytes, Job]]:
    """Return each worker's longest-running job, if the user may read it."""
    busy = [worker for worker in workers if worker.holds]
    replies = yield [("XJOB", "GET", one.stream, group, one.oldest) for one in busy]
    return {
        worker.name: read_map(Job, as_bytes(reply))
        for worker, reply in zip(busy, replies, strict=True)
        if reply and not isinstance(reply, ReplyError)
    }


def _oldest(queue: QueueView) -> RoundTrips[dict[str, Any] | None]:
    """Explain the oldest unfinished job, if there is one."""
    key, position = yield from oldest_position(queue.described, queue.group)
    job, group = position.waits_for, as_description(queue.described)
    if job is None:
        return None
    attempts_max = int(group.settings.get("max-attempts", 0))
    blocked_by = queue.described[key].blocked_by
    _, why = entry_state(job, None, attempts_max, queue.now, blocked_by)
    if not (group.blocked_by or job.key or group.state == "overdue"):
        why += " Other jobs are not blocked."
    title = oldest_title(position.blocked_by)
    return {"key": key, "id": job.id, "title": title, "why": why}


async def _unlisted_groups(visit: Visit, queue: QueueView) -> Sequence[bytes]:
    """Return the groups that XOVERVIEW left out: it lists only the worst."""
    stream = queue.found.queue
    if stream.group_count <= len(stream.groups):
        return []
    key = max(stream.streams, key=lambda one: one.group_count).key
    rows = await visit.ask("XINFO", "GROUPS", key)
    listed = {queue.name, *queue.found.group_names}
    return [name for row in rows if (name := named(row)["name"]) not in listed]
