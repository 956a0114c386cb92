"""XDOCTOR's report, from the replies of XOVERVIEW and XEXPLAIN.

It is a generator that yields those requests, and is sent each reply as RESP. So a
server and a router run the same code, and a user sees only what the two show them.
"""

from __future__ import annotations

import re
from collections.abc import Generator, Iterator, Sequence
from contextlib import suppress
from itertools import groupby
from typing import Any, TypeVar

from felixresp.commands.error_texts import CommandError, wrong_arity
from felixresp.commands.reports.xdoctor import advice
from felixresp.commands.reports.xdoctor.advice import Fields, offer, shown
from felixresp.engine.groups.stats.overview import STATES, State
from felixresp.engine.partitions import harm, holds_up, queue_state
from felixresp.protocol.fast_parser import read_reply
from felixresp.protocol.reply import Reply, Simple
from felixresp.shard_map import name_shards
from felixresp.text.formatting import counted, number
from felixresp.text.labels import (
    LABELS,
    OLD_LETTERS,
    PARTLY_PAUSED,
    RUN_TWICE,
    UNCONSUMED,
    label_of,
)

_T = TypeVar("_T")
Requests = Generator[list[bytes], bytes, _T]

_QUEUES_MAX = 7  # Three lines each. With four others, that makes 25.
_GROUPS_MAX = 20
_RANKS = {name.decode(): state for state, name in STATES.items()}
_COUNTS = {
    "waiting": "waiting",
    "in-work": "running",
    "delayed": "retrying",
    "suspended": "suspended",
    "dead-letters": "dead",
}
_SHORTAGES = {b"disk": "The disk is full"}
_ONE_SHARD = "This covers only one shard: send XDOCTOR to the plain port for all."


def report(names: Sequence[bytes], *, is_one_shard: bool = False) -> Requests[Reply]:
    """``names`` are the command's arguments. Raises CommandError."""
    if len(names) > 2:
        raise wrong_arity(b"xdoctor")  # noqa: EM101
    if names:
        pattern = re.sub(rb"[*?\[\]\\]", rb"\\\g<0>", names[0])
        overview = yield from _overview(b"MATCH", pattern)
        lines = yield from _queue(overview, *names)
        lines += _server_trouble(overview, is_one_shard)
    else:
        worst = b"%d" % _QUEUES_MAX
        overview = yield from _overview(b"SORT", b"waiting", b"WORST", worst)
        headline, *queues = _all_queues(overview)
        lines = [headline, *_server_trouble(overview, is_one_shard), *queues]
    return [Simple(line.encode()) for line in lines]


def _ask(*request: bytes) -> Requests[Fields]:
    reply = yield list(request)
    if reply.startswith(b"-"):
        raise CommandError(reply[1:-2])
    return _fields(read_reply(reply))


def _fields(reply: Any) -> Fields:
    """Read a map of RESP2 or RESP3; nil is an empty one."""
    if not isinstance(reply, dict):
        reply = dict(zip(reply[::2], reply[1::2], strict=True)) if reply else {}
    return {name.decode(): value for name, value in reply.items()}


def _overview(*options: bytes) -> Requests[Fields]:
    """One shard, or a server with very many streams, does not join partitions."""
    request = b"XOVERVIEW", *options, b"COUNT", b"1", b"LISTS", b"FULL"
    try:
        return (yield from _ask(*request, b"BYQUEUE"))
    except CommandError as error:
        if b"BYQUEUE" not in error.text:
            raise
    return (yield from _ask(*request))


def _server_trouble(overview: Fields, is_one_shard: bool) -> Iterator[str]:
    if down := [_fields(row)["id"] for row in overview.get("missing-shards", ())]:
        shards, verb = name_shards(down).decode(), "is" if len(down) == 1 else "are"
        yield f"The queues of {shards}, which {verb} down, are missing here."
    elif is_one_shard:
        yield _ONE_SHARD
    if overview["full"]:
        cause = _SHORTAGES.get(_fields(overview["full"][0])["cause"], "Memory is full")
        yield f"{cause}, so writes may be refused: felixresp queues says what helps."
    elif overview.get("checkpoint-errors"):
        yield "Checkpoints fail: the server's log says why."


def _groups(rows: Sequence[Fields]) -> list[Fields]:
    """The streams' groups, worst first, each with its ``stream``. A stream without
    groups stands for itself, with the name None."""
    groups: list[Fields] = []
    for row in rows:
        itself: Fields = {**row, "name": None}
        own = [_fields(one) for one in row["groups"]] or [itself]
        groups += [one | {"stream": row, "state": one["state"].decode()} for one in own]
    return sorted(groups, key=_severity)


def _severity(group: Fields) -> tuple[bool, int, int]:
    failed = group["dead-letters"] + group.get("delayed", 0)
    if _needs_attention(group):
        return False, _RANKS.get(group["state"], -1), -failed
    return True, -failed, _RANKS[group["state"]]


def _needs_attention(group: Fields) -> bool:
    rank = _RANKS.get(group["state"], -1)
    return bool(rank < State.PAUSED or (rank == State.PAUSED and group["waiting"]))


def _title(label: str, name: bytes, members: Sequence[Fields]) -> str:
    """Name a group, with its counts in all these streams."""
    first = members[0]
    totals = {
        word: sum(one.get(field, 0) for one in members)
        for field, word in _COUNTS.items()
    }
    counts = [f"{number(n)} {word}" for word, n in totals.items() if n] or ["no jobs"]
    if first["name"] is None:
        return f"{label}: {shown(name)} ({', '.join(counts)})"
    counts.append(counted(max(one["workers"] for one in members), "worker"))
    if first["state"] == "failing" and first["ran-twice"]:
        label = RUN_TWICE
    return f"{label}: {shown(name)} {shown(first['name'])} ({', '.join(counts)})"


# --- without a key


def _all_queues(overview: Fields) -> Iterator[str]:
    lists, now_ms = _fields(overview["lists"]), overview["now"]
    count = overview.get("queues", overview["streams"]) + lists["count"]
    needing = _fields(overview["states"])["look"] + lists["unconsumed"]
    yield _headline(overview, count, needing)
    queues = groupby(map(_fields, overview["worst"]), key=_queue_name)
    found = [_finding(name, list(rows), now_ms) for name, rows in queues]
    found += [
        (row["length"], _list(row, now_ms)) for row in map(_fields, lists["worst"])
    ]
    for _, lines in sorted(found, key=lambda finding: -finding[0])[:_QUEUES_MAX]:
        yield from lines
    if needing > _QUEUES_MAX:
        more = counted(needing - _QUEUES_MAX, "more queue needs", "more queues need")
        yield f"{more} attention: felixresp queues lists all."
    elif not needing and overview["waiting"]:
        for row in map(_fields, overview["rows"][:1]):
            yield offer("See where most jobs wait", "XDOCTOR", _queue_name(row))


def _queue_name(row: Fields) -> bytes:
    name: bytes = row.get("queue") or row["key"]
    return name


def _headline(overview: Fields, count: int, needing: int) -> str:
    queues = counted(count, "queue")
    if needing:
        some = queues if count == 1 else f"{number(needing)} of {queues}"
        return f"{some} {'needs' if needing == 1 else 'need'} attention"
    if overview.get("missing-shards") or overview["full"]:
        return "The server needs attention"
    if not count:
        return "No queues in this database"
    failed = (
        (overview["dead-letters"], "dead letter"),
        (overview.get("retrying"), "retrying job"),
    )
    if text := " and ".join(counted(n, noun) for n, noun in failed if n):
        return f"{queues}, with {text}"
    return f"{queues} is healthy" if count == 1 else f"All {queues} are healthy"


def _finding(name: bytes, rows: list[Fields], now_ms: int) -> tuple[float, list[str]]:
    """Return a queue's harm, by which XOVERVIEW has ranked it, and its three lines."""
    groups = _groups(rows)
    dead, retrying, rate = (
        sum(float(one.get(field, 0)) for one in groups)
        for field in ("dead-letters", "delayed", "finished-rate")
    )
    worst = min(groups, key=lambda one: _RANKS.get(one["state"], -1))["state"]
    group = groups[0]
    if queue_state(worst, retrying, dead, rate) != worst:  # Many jobs are retrying.
        group = max(groups, key=lambda one: one.get("delayed", 0)) | {
            "state": "failing"
        }
    members = [group]
    members += (
        one
        for one in groups
        if one["name"] == group["name"] and one["stream"] is not group["stream"]
    )
    state, key = group["state"], group["stream"]["key"]
    label, reason = label_of(state), advice.reason(state, group, now_ms)
    held_up = sum(one["waiting"] for one in members if holds_up(one["state"]))
    harmed = harm(dead, retrying, held_up)
    if not _needs_attention(group):
        harmed, label, reason = -1, OLD_LETTERS, "None is from the last hour."
    elif state == "paused" and any(one["state"] != state for one in members):
        label = PARTLY_PAUSED
    where = "" if key == name else f"In {shown(key)}: "
    title = _title(label, name, members)
    return harmed, [title, f"    {where}{reason}", advice.next_command(group)]


def _list(row: Fields, now_ms: int) -> list[str]:
    label = UNCONSUMED if row["unconsumed-since"] else "List"
    return [
        f"{label}: {shown(row['key'])} ({number(row['length'])} waiting)",
        f"    {advice.list_reason(row, now_ms)}",
        offer("See its jobs", "LRANGE", row["key"], "0 9"),
    ]


# --- with a key


def _queue(
    overview: Fields, key: bytes, name: bytes | None = None
) -> Requests[list[str]]:
    rows, now_ms = [_fields(row) for row in overview["rows"]], overview["now"]
    if not rows:
        for row in map(_fields, _fields(overview["lists"])["rows"]):
            return _list(row, now_ms)
        return [f"Found no queue {shown(key)} that this user may read."]
    groups = [one for one in _groups(rows) if name in (None, one["name"])]
    unlisted = [row for row in rows if row["group-count"] > len(row["groups"])]
    if name is not None and not groups:
        return (yield from _unlisted_group(key, name, unlisted, now_ms))
    lines: list[str] = []
    for group in groups[:_GROUPS_MAX]:
        lines += yield from _group(group, now_ms)
    more = max(len(groups) - _GROUPS_MAX, 0)
    if name is None:
        more += sum(row["group-count"] - len(row["groups"]) for row in unlisted)
    if more:
        lines.append(f"{counted(more, 'more group is', 'more groups are')} no worse.")
    return [*lines, *advice.about_schedule(rows, now_ms)]


def _group(group: Fields, now_ms: int) -> Requests[list[str]]:
    stream, name = group["stream"], group["name"]
    key = stream["key"]
    if name is None:
        title = _title(LABELS["nogroup"], key, [group])
        return [title, f"    {advice.reason(group['state'], group, now_ms)}"]
    position = yield from _explain(key, name)
    job, letter = _fields(position.get("waits-for")), {}
    if troubled := advice.troubled_job(group):
        job = yield from _explain(key, name, troubled)
    hold = _fields(stream["held-by"])
    if (hold.get("group"), hold.get("state")) == (name, b"dead"):
        letter = yield from _explain(key, name, hold["id"])
    blocked_by = position.get("blocked-by") or group["blocked-by"]
    return [
        _title(label_of(group["state"]), key, [group]),
        *advice.about_group(group, blocked_by, now_ms),
        *advice.about_job(key, name, job, now_ms),
        *advice.about_letters(group, letter),
        *advice.about_tasks(group),
    ]


def _unlisted_group(
    key: bytes, name: bytes, rows: Sequence[Fields], now_ms: int
) -> Requests[list[str]]:
    """XOVERVIEW lists only a stream's worst groups, but XEXPLAIN knows any."""
    for row in rows[:1]:
        if position := (yield from _explain(row["key"], name)):
            job = _fields(position["waits-for"])
            return [
                f"{shown(key)} {shown(name)} is not among the stream's worst groups.",
                offer("See its state", "XGROUP DESCRIBE", row["key"], name),
                *advice.about_job(row["key"], name, job, now_ms),
            ]
    return [
        f"{shown(key)} has no group {shown(name)} that this user may see.",
        offer("See its groups", "XDOCTOR", key),
    ]


def _explain(*args: bytes) -> Requests[Fields]:
    """Empty if the user may not ask, or the group or its shard has just gone."""
    with suppress(CommandError):
        return (yield from _ask(b"XEXPLAIN", *args))
    return {}
