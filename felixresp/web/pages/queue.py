"""The page of one queue: its groups, workers, claims and settings."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from felixresp.client.details import Claim, Description, Hour, Position, Worker
from felixresp.client.errors import ReplyError
from felixresp.client.overview import Stream, exactly, read_overview
from felixresp.client.reasons import RETRIES_MAX, read_reasons
from felixresp.client.reply_maps import named, read_map
from felixresp.client.schedules import Schedules, read_schedules, schedule_requests
from felixresp.display.diagnosis import badge, needs_attention, sentence, worst_group
from felixresp.display.escaping import printable
from felixresp.display.explanations import entry_state
from felixresp.display.formatting import age, counted, number, timestamp
from felixresp.display.scheduling import group_limits, held_by, stream_settings
from felixresp.web.pages.overview import REFRESH_S
from felixresp.web.visit import Message, Page, Visit

ROWS = 20
_CLAIMS = 100
_REASONS = 10


async def queue(visit: Visit) -> Page | Message:
    key = visit.name("key")
    arguments = "MATCH", exactly(key), "COUNT", 1, "HOUR"
    found = read_overview(await visit.ask("XOVERVIEW", *arguments))
    if not found.rows:
        text = "It was removed or renamed, or you lack the permission to view it."
        return Message(404, f"No queue {printable(key)}", text)
    stream = found.rows[0]
    first = stream.groups[0].name if stream.groups else None
    name = visit.name("group") or first
    context = {
        "stream": stream,
        "lead": _lead(stream, found.now),
        "group": None,
        "others": [group for group in stream.groups if group.name != name],
        "more": await _unlisted_groups(visit, stream, name),
        "timetable": await _timetable(visit, stream),
        "held_by": held_by(stream),
        "stream_settings": stream_settings(stream),
    }
    if name is not None:
        context |= await _group(visit, (key, name), found.now)
    return Page("queue.html", context, found.now, refresh_s=REFRESH_S)


async def _group(
    visit: Visit, target: tuple[bytes, bytes], now: int
) -> Mapping[str, object]:
    skip, worker = visit.skip, visit.name("worker")
    group = read_map(Description, await visit.ask("XGROUP", "DESCRIBE", *target))
    rows = "SKIP", skip, "COUNT", ROWS + 1
    workers = await visit.ask("XGROUP", "WORKERS", *target, *rows)
    claims = []
    if worker:
        limit = worker, "COUNT", _CLAIMS
        claims = await visit.ask("XGROUP", "CLAIMS", *target, *limit)
    attempts_max = int(group.settings.get("max-attempts", 0))
    position = read_map(Position, await visit.ask("XEXPLAIN", *target))
    entry = position.waits_for
    retries = "XGROUP", "RETRIES", *target, "COUNT", _REASONS
    return {
        "group": group,
        "name": target[1],
        "row": group.as_row(target[1]),
        "is_begun": group.cursor != b"0-0",
        "has_delivered": group.head != b"0-0",
        "attempts_max": attempts_max,
        "hour": read_map(Hour, await visit.ask("XGROUP", "HOUR", *target)),
        "position": position,
        "why": entry
        and entry_state(entry, None, attempts_max, now, group.blocked_by)[1],
        "workers": [read_map(Worker, row) for row in workers[:ROWS]],
        "retries": read_reasons(await visit.ask_if_possible([retries])),
        "retries_max": RETRIES_MAX,
        "has_more_workers": len(workers) > ROWS,
        "skip": skip,
        "rows": ROWS,
        "worker": worker,
        "claims": [read_map(Claim, row) for row in claims],
        "settings": settings(group),
    }


async def _timetable(visit: Visit, stream: Stream) -> Schedules:
    replies = {}
    for name, request in schedule_requests(stream).items():
        try:
            replies[name] = await visit.ask(*request)
        except ReplyError as error:
            replies[name] = error
    return read_schedules(replies)


async def _unlisted_groups(
    visit: Visit, stream: Stream, chosen: bytes | None
) -> Sequence[bytes]:
    """Return the groups that XOVERVIEW left out: it lists only the worst."""
    if stream.group_count <= len(stream.groups):
        return []
    rows = await visit.ask("XINFO", "GROUPS", stream.key)
    listed = {chosen, *(group.name for group in stream.groups)}
    return [name for row in rows if (name := named(row)["name"]) not in listed]


def _lead(stream: Stream, now: int) -> str:
    """Summarize the queue's groups, starting with the worst."""
    if stream.state == "nogroup":
        return sentence(stream, worst_group(stream), now)
    if not stream.groups:
        return "No consumer group reads this queue."
    worst, others = stream.groups[0], stream.group_count - 1
    if not needs_attention(worst):
        return f"{sentence(stream, worst, now)} {_healthy(stream.group_count)}"
    since = f" since {timestamp(worst.since, now)}" if worst.since else ""
    state = f"{badge(worst.state).label}{since}"
    text = f"{printable(worst.name)}: {state}. {sentence(stream, worst, now)}"
    also_unhealthy = sum(needs_attention(group) for group in stream.groups[1:])
    if also_unhealthy:
        groups = counted(also_unhealthy, "more group needs", "more groups need")
        return f"{text} {groups} attention."
    return f"{text} {_healthy(others, 'other ')}" if others else text


def _healthy(count: int, other: str = "") -> str:
    if count == 1:
        return f"The {other or 'only '}group is healthy."
    if other:
        return f"The {other}groups are healthy."
    return (
        "Both groups are healthy." if count == 2 else f"All {count} groups are healthy."
    )


def settings(group: Description) -> Sequence[tuple[str, str]]:
    """Return the settings that govern delivery and retries, with their labels."""
    values = {name: printable(value) for name, value in group.settings.items()}
    attempts = values.get("max-attempts", "0")
    return [
        ("Visibility timeout", age(group.visibility_ms)),
        ("Max attempts", attempts if attempts != "0" else "no limit"),
        ("Backoff", _backoff(values.get("backoff", "auto").split())),
        ("Max in flight", number(int(values.get("max-in-flight", 0)))),
        ("Max dead letters", number(int(values.get("max-dead-letters", 0)))),
        *group_limits(group.settings),
    ]


def _backoff(arguments: Sequence[str]) -> str:
    """Describe a value of the setting ``backoff``."""
    match arguments:
        case ["auto"]:
            return "1 s from the second failure on, doubled, at most 1 min"
        case ["fixed", wait]:
            return age(int(wait))
        case ["linear", wait, cap]:
            return f"{age(int(wait))} more each time, at most {age(int(cap))}"
        case ["exponential", wait, factor, cap, *_]:
            times = "doubled" if float(factor) == 2 else f"{factor} times as long"
            return f"{age(int(wait))}, {times}, at most {age(int(cap))}"
        case _:
            return " ".join(arguments)
