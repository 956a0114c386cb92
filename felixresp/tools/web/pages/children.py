"""The children of a job, in any queue and state."""

from __future__ import annotations

from felixresp.clock import seconds
from felixresp.tools.display import search as wording
from felixresp.tools.queries.finding import find_job
from felixresp.tools.queries.history import find_record
from felixresp.tools.queries.jobs import Job
from felixresp.tools.queries.reports.child_search import ChildSearch
from felixresp.tools.queries.steps import GROUP
from felixresp.tools.web.pages.search import ROWS, SEARCH_S
from felixresp.tools.web.visit import Message, Page, Visit


async def children(visit: Visit) -> Page | Message:
    parent = await _read_parent(visit)
    if parent is None:
        return Message(404, "No such job", "It is in neither its queue nor a history.")

    found = ChildSearch(parent, visit.text("cursor"))
    until_s = seconds() + SEARCH_S
    while found.cursor and len(found.jobs) < ROWS and seconds() < until_s:
        await visit.session.server.run(found.step(ROWS - len(found.jobs)))

    context = {
        "parent": parent,
        "at": visit.number("at") or None,
        "children": found.children,
        "cursor": found.cursor,
        "is_first": not visit.text("cursor"),
        "is_full": len(found.jobs) >= ROWS,
        "gaps": [
            *wording.without_history(found.queues.values()),
            *wording.text_gaps(found),
        ],
    }
    return Page("jobs/children.html", context, found.now or await visit.now())


async def _read_parent(visit: Visit) -> Job | None:
    run = visit.session.server.run
    place = [visit.name("key")], GROUP, visit.name("id")
    job = await run(find_job(*place))
    return job or await run(find_record(*place, visit.number("at")))
