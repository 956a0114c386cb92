"""A queue's jobs in one state, or a search of all of them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from felixresp.client.details import Description
from felixresp.client.errors import ReplyError
from felixresp.client.jobs import APPLIES, EVERYWHERE, JobScan
from felixresp.client.overview import Stream, exactly, read_overview
from felixresp.client.reply_maps import read_map
from felixresp.clock import seconds
from felixresp.web.visit import Page, Visit

ROWS = 50
SEARCH_S = 2.0  # Then the page shows what it has, and offers to search on.


@dataclass(frozen=True, slots=True)
class Queue:
    stream: Stream
    name: bytes | None  # Of the group; None for a stream without groups.
    counts: Mapping[str, int]  # Of the jobs in each state.
    allowed: Sequence[str]
    now: int

    @property
    def target(self) -> tuple[bytes, bytes]:
        return self.stream.key, self.name or b""

    @property
    def values(self) -> Mapping[str, bytes | None]:
        """The query values that name the queue."""
        return {"key": self.stream.key, "group": self.name}


async def find_queue(visit: Visit) -> Queue:
    """Raises ReplyError if the queue is missing."""
    key = visit.name("key")
    found = read_overview(await visit.ask("XOVERVIEW", "MATCH", exactly(key)))
    if not found.rows:
        msg = "No such key"
        raise ReplyError(msg)
    stream = found.rows[0]
    if not stream.groups:  # The server tells the permissions only for a group.
        counts = {"waiting": stream.length, "scheduled": stream.scheduled}
        return Queue(stream, None, counts, (*APPLIES, "enqueue"), found.now)
    name = visit.name("group") if "group" in visit.values else stream.groups[0].name
    group = read_map(Description, await visit.ask("XGROUP", "DESCRIBE", key, name))
    counts = {
        "waiting": group.lag,
        "scheduled": stream.scheduled,
        "running": group.claimed,
        "retrying": group.delayed,
    }
    if group.suspended:  # Most queues never have any.
        counts["suspended"] = group.suspended
    return Queue(stream, name, counts, group.allowed_on_jobs, found.now)


async def jobs(visit: Visit) -> Page:
    queue, text = await find_queue(visit), visit.text("q").strip()
    state = visit.text("state")
    if state not in queue.counts:
        busy = (name for name, count in queue.counts.items() if count)
        state = "" if text else next(busy, "waiting")
    states = (state,) if state else EVERYWHERE
    scan = JobScan(queue.target, states, text.encode(), ROWS, visit.text("cursor"))
    until_s = seconds() + SEARCH_S
    while not scan.is_done:
        scan.take(await visit.ask(*scan.request()))
        if seconds() >= until_s:
            break
    context = {
        "queue": queue,
        "state": state,
        "search": text,
        "jobs": scan.jobs,
        "cursor": scan.cursor,
        "is_first": not visit.text("cursor"),
        "is_full": len(scan.jobs) == ROWS,
        "applies": APPLIES,
    }
    return Page("jobs.html", context, queue.now)
