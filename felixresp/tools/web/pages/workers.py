"""The workers of all queues, and what each is running."""

from __future__ import annotations

from felixresp.tools.display import reports
from felixresp.tools.queries.reports.workers import (
    LIST,
    read_roster,
    read_workers,
    worker_requests,
)
from felixresp.tools.web.visit import Page, Visit

ROWS = 50
_JOBS, _JOBS_OF_ONE = 5, 200
_REFRESH_S = 5


async def workers(visit: Visit) -> Page:
    text = visit.text("q").strip()
    name = visit.name("name") if "name" in visit.values else None

    roster = read_roster(await visit.ask(*LIST), text.encode())
    # Workers come and go, so the last page may have vanished.
    skip = min(visit.skip, max(len(roster.names) - 1, 0) // ROWS * ROWS)
    names = roster.names[skip : skip + ROWS] if name is None else [name]
    jobs = _JOBS if name is None else _JOBS_OF_ONE
    replies = [await visit.ask(*one) for one in worker_requests(names, jobs)]

    context = {
        "reports": reports,
        "elsewhere": () if roster.names else await visit.elsewhere(),
        "roster": roster,
        "workers": read_workers(replies, jobs),
        "name": name,
        "search": text,
        "skip": skip,
        "rows": ROWS,
    }
    return Page("reports/workers.html", context, roster.now, refresh_s=_REFRESH_S)
