"""The search of all queues for a job's ID."""

from __future__ import annotations

from felixresp.clock import seconds
from felixresp.tools.display import reports
from felixresp.tools.queries.history import history_without
from felixresp.tools.queries.reports.search import ID_BYTES, JobSearch
from felixresp.tools.web.visit import Message, Page, Visit

ROWS = 50
SEARCH_S = 2.0  # Then the page shows what it has, and offers to search on.


async def search(visit: Visit) -> Page | Message:
    text, cursor = visit.text("q").strip(), visit.text("cursor")
    if not 0 < len(text.encode()) <= ID_BYTES:
        hint = "Enter a job's own ID, its entry ID or its ticket in the bar above."
        return Message(400 if text else 200, "Find a job by its ID", hint)
    key = visit.name("key") if "key" in visit.values else None
    found = JobSearch(text.encode(), ROWS, cursor, key)
    until_s = seconds() + SEARCH_S
    while not found.is_done:
        await visit.session.server.run(found.step())
        if seconds() >= until_s:
            break
    context = {
        "reports": reports,
        "elsewhere": () if found.jobs or found.results else await visit.elsewhere(),
        "search": text,
        "key": key,
        "found": found,
        "history": await visit.session.server.run(history_without(found)),
        "is_first": not cursor,
    }
    return Page("reports/search.html", context, found.now)
