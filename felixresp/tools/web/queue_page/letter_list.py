"""A queue's dead letters: counts by reason, filters, and the list."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, replace

from felixresp.clock import seconds
from felixresp.tools.queries.bulk.filter import Filter
from felixresp.tools.queries.details import REASONS_MAX, Letter, Reason
from felixresp.tools.queries.queues import ask_each, read_rows
from felixresp.tools.queries.queues.letters import START, LetterScan
from felixresp.tools.queries.queues.lookup import QueueGroup
from felixresp.tools.queries.queues.reasons import count_letters
from felixresp.tools.web.dead_letters.filter_form import (
    AGES,
    CAUSES,
    form_values,
    link_values,
    read_filter,
)
from felixresp.tools.web.dead_letters.search import ROWS, Search
from felixresp.tools.web.queue_page.listing import Listing, is_sampled
from felixresp.tools.web.queue_view import QueueView
from felixresp.tools.web.visit import Visit

SAMPLE = 100
_REASONS_SHOWN = 20
# After this time, the page lists the dead letters without the counts by reason.
COUNT_S = 10.0


@dataclass(frozen=True, slots=True)
class Reasons:
    """The number of dead letters for each pattern, most frequent first."""

    rows: Sequence[Reason]
    is_whole: bool
    timed_out: bool = False
    is_sample: bool = False

    @property
    def total(self) -> int:
        return sum(row.count for row in self.rows)

    def matching(self, filter_: Filter) -> int | None:
        """Return the number that match the filter, or None if unknown."""
        if filter_.reads_entries or not self.is_whole:
            return None
        return sum(
            row.count for row in self.rows if filter_.pattern in (None, row.pattern)
        )


@dataclass(frozen=True, slots=True)
class _PageState:
    """A page's state, cached across reloads while its search runs."""

    reasons: Reasons
    search: Search


async def read_letters(visit: Visit, queue: QueueView) -> Listing:
    """List a page of dead letters. Raises ReplyError."""
    began_s, now = seconds(), await visit.now()
    filter_ = read_filter(visit, now)
    found = await _resume_or_start(visit, queue, filter_, now)
    reasons, search = found.reasons, found.search
    if not visit.text("stop"):
        await search.advance(visit, began_s)

    matching = reasons.matching(filter_) if filter_ else queue.counts["dead"]
    if filter_.reads_entries and search.is_done and not visit.text("from"):
        matching = search.scan.matched
    is_scanning = not search.is_done and not visit.text("stop")

    context = {
        "form": link_values(visit),
        "filter": filter_,
        "selected": form_values(search.filter),
        "causes": CAUSES,
        "ages": AGES,
        "reasons": reasons,
        "top_reasons": reasons.rows[:_REASONS_SHOWN],
        "search": search,
        "matching": matching,
        "is_scanning": is_scanning,
        "from": visit.name("from") or None,
        "skip": visit.skip,
        "rows": ROWS,
    }

    kept = {"q": visit.text("text"), "task": filter_.task, "job_key": filter_.key}
    return Listing("queue/letters.html", "dead", context, kept, is_busy=is_scanning)


async def _resume_or_start(
    visit: Visit, queue: QueueView, filter_: Filter, now: int
) -> _PageState:
    """Resume this page's search, or start one."""
    target, start = queue.found, visit.name("from")
    query = link_values(visit)
    name = f"letters {target.group_keys} {target.group!r} {query} {start!r}"
    found = visit.session.cache.use(name)
    if isinstance(found, _PageState) and not found.search.is_done:
        return found

    if filter_ or visit.text("count") or not is_sampled(queue, "dead"):
        total = queue.counts["dead"]
        reasons = await _reasons(visit, target, filter_.before(now), total)
    else:
        reasons = await _sampled_reasons(visit, target)

    all_ = filter_.reads_entries and not start
    search = Search(target, filter_.before(now), start or START, all_=all_)
    found = _PageState(reasons, search)
    visit.session.cache.keep(name, found)
    return found


async def _sampled_reasons(visit: Visit, target: QueueGroup) -> Reasons:
    """Count the newest dead letters by pattern."""
    run, keys, group = visit.session.server.run, target.group_keys, target.group
    scan, newest = LetterScan(keys, group, Filter()), list[Letter]()
    while len(newest) < SAMPLE and not scan.is_done:
        newest += await run(scan.step(SAMPLE))
    since_ms = min((letter.dead_at for letter in newest[:SAMPLE]), default=0)
    rows = await run(count_letters(keys, group, "SINCE", since_ms))
    return Reasons(rows, is_whole=False, is_sample=True)


async def _reasons(
    visit: Visit, target: QueueGroup, filter_: Filter, total: int
) -> Reasons:
    """Count by pattern, ignoring the pattern, text and task filters. The result is
    cached, as counting a million dead letters is slow."""
    run, keys, group = visit.session.server.run, target.group_keys, target.group
    scans = await run(
        ask_each(keys, lambda key: ("XDLQ", "SCAN", key, group, 0, "COUNT", 1))
    )
    latest = read_rows(Letter, {key: rows for key, (_, _, rows) in scans.items()})

    # The cache key has the newest dead letters' times: the total alone would miss equal
    # numbers of additions and removals.
    newest_ms = [letter.dead_at for letter in latest]
    others = replace(filter_, pattern=None, text=None, task=None)
    query = link_values(visit) | dict.fromkeys(("pattern", "text", "task"))
    name = f"reasons {keys} {group!r} {query} {total} {newest_ms}"
    cached = visit.session.cache.use(name)
    if isinstance(cached, Reasons) and not query["age"]:
        return cached

    try:
        async with asyncio.timeout(COUNT_S):
            rows = await run(count_letters(keys, group, *others.options()), COUNT_S + 1)
    except TimeoutError:
        return Reasons((), is_whole=False, timed_out=True)

    reasons = Reasons(rows, len(rows) < REASONS_MAX)
    if not query["age"]:
        visit.session.cache.keep(name, reasons)
    return reasons
