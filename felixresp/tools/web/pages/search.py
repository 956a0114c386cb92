"""The search of all queues for a job's ID, its name, or a text."""

from __future__ import annotations

from felixresp.clock import seconds
from felixresp.tools.display import reports
from felixresp.tools.display import search as wording
from felixresp.tools.queries.history import history_without
from felixresp.tools.queries.reports.search import ID_BYTES
from felixresp.tools.queries.reports.word_search import (
    EVERYTHING,
    IDS_AND_NAMES,
    NAMES,
    NAMES_AND_TEXT,
    WordSearch,
)
from felixresp.tools.web.visit import Message, Page, Visit

ROWS = 50
SEARCH_S = 3.0  # After this time, the page shows what it has, and offers to search on.
# The share of SEARCH_S for IDs and names. The rest is kept for text.
_LOOKUP_SHARE = 2 / 3
_QUEUES = 10  # The most queues that are listed with how far they were searched.


async def search(visit: Visit) -> Page | Message:
    text, cursor = visit.text("q").strip(), visit.text("cursor")
    is_hidden = visit.session.server.hides_arguments
    first_cursor, after_ids = (
        (IDS_AND_NAMES, NAMES) if is_hidden else (EVERYTHING, NAMES_AND_TEXT)
    )
    if not 0 < len(text.encode()) <= ID_BYTES:
        what = " or its name" if is_hidden else ", its name, or a part of its arguments"
        hint = (
            f"Enter a job's ID{what} in the bar above, of {ID_BYTES:,} bytes at most."
        )
        return Message(400 if text else 200, "Find a job", hint)

    key = visit.name("key") if "key" in visit.values else None
    found = WordSearch(text.encode(), ROWS, cursor or first_cursor, key)
    server, began_s, spent_s = visit.session.server, seconds(), 0.0
    while not found.is_done and spent_s <= SEARCH_S:
        await server.run(found.step(is_late=spent_s > SEARCH_S * _LOOKUP_SHARE))
        spent_s = seconds() - began_s

    queues = list(found.text.queues.values()) if found.text else []
    queues.sort(key=lambda one: (one.is_whole, not one.matches, not one.has_history))
    history = await server.run(history_without(found.ids)) if found.ids else None

    context = {
        "reports": reports,
        "wording": wording,
        "elsewhere": () if found.jobs or found.results else await visit.elsewhere(),
        "search": text,
        "key": key,
        "found": found,
        "queues": queues,
        "listed": queues[:_QUEUES],
        "history": history,
        "is_first": cursor in ("", after_ids),
        "after_ids": after_ids,
    }
    return Page("search.html", context, found.now or await visit.now())
