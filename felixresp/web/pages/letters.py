"""The dead-letter page: counts by reason, filters, and the list."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from felixresp.client.details import REASONS_MAX, Description, Letter, Reason
from felixresp.client.errors import ReplyError
from felixresp.client.reasons import pattern_requests, read_reasons
from felixresp.client.reply_maps import read_map
from felixresp.clock import seconds
from felixresp.web.dead_letters.letter_filter import AGES, CAUSES, LetterFilter
from felixresp.web.dead_letters.search import ROWS, Search
from felixresp.web.visit import Page, Visit

_REASONS_SHOWN = 20


@dataclass(frozen=True, slots=True)
class Reasons:
    """The number of dead letters for each pattern, most frequent first."""

    rows: Sequence[Reason]
    is_whole: bool

    @property
    def total(self) -> int:
        return sum(row.count for row in self.rows)

    def matching(self, filters: LetterFilter) -> int | None:
        """Return the number that match the filter, or None if unknown."""
        if filters.text or not self.is_whole:
            return None
        return sum(
            row.count for row in self.rows if filters.pattern in (None, row.pattern)
        )


@dataclass(frozen=True, slots=True)
class _PageState:
    """A page's state, cached across reloads while its search runs."""

    reasons: Reasons
    search: Search


async def letters(visit: Visit) -> Page:
    began_s = seconds()
    target = visit.name("key"), visit.name("group")
    now = await visit.now()
    group = read_map(Description, await visit.ask("XGROUP", "DESCRIBE", *target))
    filters = LetterFilter.read(visit, now)
    found = await _find(visit, target, filters.fixed(now), group.dead_letters)
    reasons, search = found.reasons, found.search
    if not visit.text("stop"):
        await search.advance(visit, began_s)
    matching = reasons.matching(filters)
    if filters.text and search.is_done and not visit.text("from"):
        matching = search.matched
    is_scanning = not search.is_done and not visit.text("stop")
    return Page(
        "letters.html",
        {
            "key": target[0],
            "name": target[1],
            "group": group,
            "letters_max": int(group.settings.get("max-dead-letters", 0)),
            "filters": filters,
            "causes": CAUSES,
            "ages": AGES,
            "reasons": reasons,
            "top_reasons": reasons.rows[:_REASONS_SHOWN],
            "search": search,
            "matching": matching,
            "is_scanning": is_scanning,
            "from": visit.text("from"),
            "skip": visit.skip,
            "rows": ROWS,
        },
        now,
        refresh_s=0.1 if is_scanning else 0,
        reload_s=0 if is_scanning else None,
    )


async def _find(
    visit: Visit, target: tuple[bytes, bytes], filters: LetterFilter, total: int
) -> _PageState:
    """Resume this page's search, or start one. ``total`` is the unfiltered count."""
    start = visit.text("from")
    name = f"letters {target} {filters.values()} {start}"
    found = visit.session.cache.use(name)
    if isinstance(found, _PageState) and not found.search.is_done:
        return found
    all_ = bool(filters.text) and not start
    search = Search(target, filters, start or "0", all_=all_)
    found = _PageState(await _reasons(visit, target, filters, total), search)
    visit.session.cache.keep(name, found)
    return found


async def _reasons(
    visit: Visit, target: tuple[bytes, bytes], filters: LetterFilter, total: int
) -> Reasons:
    """Count by pattern, ignoring the pattern and text filters. The result is cached, as
    counting a million dead letters is slow."""
    _, _, latest = await visit.ask("XDLQ", "SCAN", *target, 0, "COUNT", 1)
    # The total alone would miss equal numbers of additions and removals.
    newest_ms = [read_map(Letter, row).dead_at for row in latest]
    others = replace(filters, pattern=None, text="")
    name = f"reasons {target} {others.values()} {total} {newest_ms}"
    cached = visit.session.cache.use(name)
    if isinstance(cached, Reasons) and not filters.age:
        return cached
    request, older = pattern_requests(
        *target, *others.arguments(), "COUNT", REASONS_MAX
    )
    try:
        rows = await visit.ask(*request)
    except ReplyError:
        rows = await visit.ask(*older)
    reasons = Reasons(read_reasons(rows), len(rows) < REASONS_MAX)
    if not filters.age:
        visit.session.cache.keep(name, reasons)
    return reasons
