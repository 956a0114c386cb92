"""Do I have to get up? All queues, and what needs a look first."""

from __future__ import annotations

from dataclasses import replace

from felixresp.client.connection import Word
from felixresp.client.details import Description, Reason
from felixresp.client.errors import ReplyError
from felixresp.client.overview import Overview, exactly, read_overview
from felixresp.client.reply_maps import read_map
from felixresp.display.diagnosis import Finding, Step, findings, headline, sentence
from felixresp.display.escaping import shown
from felixresp.web.visit import SKIP_MAX, Page, Visit

ROWS = 20
EVERY_S = 5
_FINDINGS = 7
_PARTS = ("look", "paused", "dead", "idle")  # One can see only these.
_SORTS = (
    "waiting",
    "key",
    "state",
    "in-work",
    "oldest",
    "added-rate",
    "finished-rate",
    "dead-letters",
)
_NOTHING_MOVES = ("full", "stuck", "unread")  # The page's icon is red then.
_HOUR_MS = 3_600_000
# The most frequent reason is only looked for where that is quick.
_LETTERS_MAX = 10_000


async def overview(visit: Visit) -> Page:
    search = visit.text("q").strip()
    part = visit.text("state") if visit.text("state") in _PARTS else ""
    sort = visit.text("sort") if visit.text("sort") in _SORTS else _SORTS[0]
    skip = visit.skip
    words: list[Word] = ["SORT", sort, "SKIP", skip, "COUNT", ROWS, "HOUR"]
    words += ["MATCH", containing(search)] if search else []
    words += ["STATE", part] if part else []
    words += [] if search or part or skip else ["WORST", _FINDINGS]
    found = read_overview(await visit.ask("XOVERVIEW", *words))
    return Page(
        "overview.html",
        {
            "found": found,
            "alarm": any(found.states.get(state) for state in _NOTHING_MOVES),
            "headline": _headline(found, search),
            "findings": await _findings(visit, found),
            "search": search,
            "part": part,
            "sort": sort,
            "skip": skip,
            "last": min(found.matching, SKIP_MAX),
            "rows": ROWS,
        },
        found.now,
        every_s=EVERY_S,
    )


def _headline(found: Overview, search: str) -> str:
    if search and not found.streams:
        return f"No queue has “{search}” in its name"
    return headline(found)


def containing(text: str) -> bytes:
    """As MATCH takes it."""
    return b"*%b*" % exactly(text.encode("utf-8", "replace"))


async def _findings(visit: Visit, found: Overview) -> list[tuple[Finding, str]]:
    """With their sentences."""
    return [
        (await _allowed(visit, one), await _sentence(visit, one, found.now))
        for one in findings(found)
    ]


async def _allowed(visit: Visit, one: Finding) -> Finding:
    """With a button that is of use to this user."""
    if one.look.step is not Step.RESUME:
        return one
    place = one.stream.key, one.group.name
    try:
        group = read_map(Description, await visit.ask("XGROUP", "DESCRIBE", *place))
    except ReplyError:
        group = Description()
    if "pause" in group.allowed:
        return one
    return replace(one, look=replace(one.look, step=Step.WHY))


async def _sentence(visit: Visit, one: Finding, now: int) -> str:
    group = one.group
    if group.state != "dying" or group.dead_letters > _LETTERS_MAX:
        return one.sentence
    words = one.stream.key, group.name, "SINCE", now - _HOUR_MS, "COUNT", 1
    try:
        reasons = await visit.ask("XDLQ", "REASONS", *words)
    except ReplyError:  # The user may not look at dead letters.
        return one.sentence
    reason = read_map(Reason, reasons[0]).reason if reasons else b""
    return sentence(one.stream, group, now, shown(reason))
