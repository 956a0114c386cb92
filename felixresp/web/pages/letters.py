"""Dead letters: why, how many, can they go back?"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from felixresp.client.details import REASONS_MAX, Description, Letter, Reason
from felixresp.client.reply_maps import read_map
from felixresp.clock import seconds
from felixresp.web.letter_filter import AGES, CAUSES, LetterFilter
from felixresp.web.search import ROWS, Search
from felixresp.web.visit import Page, Visit

_SHOWN = 20


@dataclass(frozen=True, slots=True)
class Reasons:
    """How often each one is there, most first."""

    counts: Sequence[tuple[bytes, int]]
    is_whole: bool

    @property
    def total(self) -> int:
        return sum(count for _, count in self.counts)

    def matching(self, wanted: LetterFilter) -> int | None:
        """None if it is not known."""
        if wanted.text or not self.is_whole:
            return None
        if wanted.exactly is not None:
            return dict(self.counts).get(wanted.exactly, 0)
        start = wanted.reason.encode()
        return sum(count for reason, count in self.counts if reason.startswith(start))


@dataclass(frozen=True, slots=True)
class _Found:
    """What one page has; while it searches it is shown again and again."""

    reasons: Reasons
    search: Search


async def letters(visit: Visit) -> Page:
    began_s = seconds()
    place = visit.name("key"), visit.name("group")
    now = await visit.now()
    group = read_map(Description, await visit.ask("XGROUP", "DESCRIBE", *place))
    wanted = LetterFilter.read(visit, now)
    found = await _find(visit, place, wanted.fixed(now), group.dead_letters)
    reasons, search = found.reasons, found.search
    if not visit.text("stop"):
        await search.go_on(visit, began_s)
    matching = reasons.matching(wanted)
    if wanted.text and search.is_done and not visit.text("from"):
        matching = search.matched
    goes_on = not search.is_done and not visit.text("stop")
    return Page(
        "letters.html",
        {
            "key": place[0],
            "name": place[1],
            "group": group,
            "letters_max": int(group.settings.get("max-dead-letters", 0)),
            "wanted": wanted,
            "causes": CAUSES,
            "ages": AGES,
            "reasons": reasons,
            "shown": reasons.counts[:_SHOWN],
            "search": search,
            "matching": matching,
            "goes_on": goes_on,
            "from": visit.text("from"),
            "skip": visit.skip,
            "rows": ROWS,
        },
        now,
        every_s=0.1 if goes_on else 0,
        again_s=0 if goes_on else None,
    )


async def _find(
    visit: Visit, place: tuple[bytes, bytes], wanted: LetterFilter, there: int
) -> _Found:
    """Where a search for this page was begun, it goes on. ``there`` are so many letters
    without a filter."""
    start = visit.text("from")
    name = f"letters {place} {wanted.values()} {start}"
    found = visit.session.memory.use(name)
    if isinstance(found, _Found) and not found.search.is_done:
        return found
    all_ = bool(wanted.text) and not start
    search = Search(place, wanted, start or "0", all_=all_)
    found = _Found(await _reasons(visit, place, wanted, there), search)
    visit.session.memory.keep(name, found)
    return found


async def _reasons(
    visit: Visit, place: tuple[bytes, bytes], wanted: LetterFilter, there: int
) -> Reasons:
    """Of all letters that match but for their reason and their text. To count a million
    takes a while: who looks at one reason after the other has it done once."""
    _, _, latest = await visit.ask("XDLQ", "SCAN", *place, 0, "COUNT", 1)
    # As many may have come as went.
    last_death = [read_map(Letter, row).dead_at for row in latest]
    name = f"reasons {place} {wanted.cause} {there} {last_death}"
    known = visit.session.memory.use(name)
    if isinstance(known, Reasons) and not wanted.age:
        return known
    others = LetterFilter(cause=wanted.cause, since=wanted.since, until=wanted.until)
    words = *place, *others.words(), "COUNT", REASONS_MAX
    rows = await visit.ask("XDLQ", "REASONS", *words)
    counts: Counter[bytes] = Counter()
    for row in rows:
        one = read_map(Reason, row)
        counts[one.reason] += one.count
    reasons = Reasons(counts.most_common(), len(rows) < REASONS_MAX)
    if not wanted.age:
        visit.session.memory.keep(name, reasons)
    return reasons
