"""What holds this queue up, and who?"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from felixresp.client.details import Claim, Description, Hour, Position, Worker
from felixresp.client.overview import Stream, exactly, read_overview
from felixresp.client.reply_maps import named, read_map
from felixresp.display.diagnosis import look, needs_look, sentence
from felixresp.display.escaping import shown
from felixresp.display.explanations import entry_state
from felixresp.display.formatting import age, moment, number
from felixresp.web.pages.overview import EVERY_S
from felixresp.web.visit import Message, Page, Visit

ROWS = 20
_CLAIMS = 100


async def queue(visit: Visit) -> Page | Message:
    key = visit.name("key")
    words = "MATCH", exactly(key), "COUNT", 1, "HOUR"
    found = read_overview(await visit.ask("XOVERVIEW", *words))
    if not found.rows:
        text = "It was removed or renamed, or you lack the permission to view it."
        return Message(404, f"No queue {shown(key)}", text)
    stream = found.rows[0]
    first = stream.groups[0].name if stream.groups else None
    name = visit.name("group") or first
    facts = {
        "stream": stream,
        "lead": _lead(stream, found.now),
        "group": None,
        "others": [group for group in stream.groups if group.name != name],
        "more": await _more(visit, stream, name),
    }
    if name is not None:
        facts |= await _group(visit, (key, name), found.now)
    return Page("queue.html", facts, found.now, every_s=EVERY_S)


async def _group(
    visit: Visit, place: tuple[bytes, bytes], now: int
) -> Mapping[str, object]:
    skip, worker = visit.skip, visit.name("worker")
    group = read_map(Description, await visit.ask("XGROUP", "DESCRIBE", *place))
    rows = "SKIP", skip, "COUNT", ROWS + 1
    workers = await visit.ask("XGROUP", "WORKERS", *place, *rows)
    claims = []
    if worker:
        limit = worker, "COUNT", _CLAIMS
        claims = await visit.ask("XGROUP", "CLAIMS", *place, *limit)
    attempts_max = int(group.settings.get("max-attempts", 0))
    position = read_map(Position, await visit.ask("XEXPLAIN", *place))
    entry = position.waits_for
    return {
        "group": group,
        "name": place[1],
        "is_begun": group.cursor != b"0-0",
        "has_handed_out": group.head != b"0-0",
        "attempts_max": attempts_max,
        "hour": read_map(Hour, await visit.ask("XGROUP", "HOUR", *place)),
        "position": position,
        "why": entry
        and entry_state(entry, None, attempts_max, now, group.blocked_by)[1],
        "workers": [read_map(Worker, row) for row in workers[:ROWS]],
        "has_more_workers": len(workers) > ROWS,
        "skip": skip,
        "rows": ROWS,
        "worker": worker,
        "claims": [read_map(Claim, row) for row in claims],
        "settings": settings(group),
    }


async def _more(visit: Visit, stream: Stream, chosen: bytes | None) -> Sequence[bytes]:
    """Names of the groups that an overview leaves out, as it has the worst only."""
    if stream.group_count <= len(stream.groups):
        return []
    rows = await visit.ask("XINFO", "GROUPS", stream.key)
    shown = {chosen, *(group.name for group in stream.groups)}
    return [name for row in rows if (name := named(row)["name"]) not in shown]


def _lead(stream: Stream, now: int) -> str:
    """What one wants to know first of all its groups."""
    if not stream.groups:
        return "No consumer group reads this queue."
    worst, others = stream.groups[0], stream.group_count - 1
    if not needs_look(worst):
        return f"{sentence(stream, worst, now)} {_are_well(stream.group_count)}"
    since = f" since {moment(worst.since, now)}" if worst.since else ""
    state = f"{look(worst.state).word}{since}"
    told = f"{shown(worst.name)}: {state}. {sentence(stream, worst, now)}"
    too = sum(needs_look(group) for group in stream.groups[1:])
    if too:
        return (
            f"{told} {number(too)} more of its groups need{'s' * (too == 1)} attention."
        )
    return f"{told} {_are_well(others, 'other ')}" if others else told


def _are_well(count: int, other: str = "") -> str:
    if count == 1:
        return f"The {other or 'only '}group is healthy."
    if other:
        return f"The {other}groups are healthy."
    return (
        "Both groups are healthy." if count == 2 else f"All {count} groups are healthy."
    )


def settings(group: Description) -> Sequence[tuple[str, str]]:
    """Those that decide what happens to an entry."""
    told = {name: value.decode() for name, value in group.settings.items()}
    attempts = told.get("max-attempts", "0")
    return [
        ("Visibility timeout", age(group.visibility_ms)),
        ("Max attempts", attempts if attempts != "0" else "no limit"),
        ("Backoff", _backoff(told.get("backoff", "auto").split())),
        ("Max in flight", number(int(told.get("max-in-flight", 0)))),
        ("Max dead letters", number(int(told.get("max-dead-letters", 0)))),
    ]


def _backoff(words: Sequence[str]) -> str:
    """The words are those that the setting takes."""
    match words:
        case ["auto"]:
            return "1 s from the second failure on, doubled, at most 1 min"
        case ["fixed", wait]:
            return age(int(wait))
        case ["linear", wait, most]:
            return f"{age(int(wait))} more each time, at most {age(int(most))}"
        case ["exponential", wait, factor, most, *_]:
            times = "doubled" if float(factor) == 2 else f"{factor} times as long"
            return f"{age(int(wait))}, {times}, at most {age(int(most))}"
        case _:
            return " ".join(words)
