"""XDOCTOR with a key: the groups of a stream or a queue, and what each waits for."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from felixresp.commands.error_texts import CommandError
from felixresp.commands.glob import exactly
from felixresp.commands.reports.xdoctor import advice
from felixresp.commands.reports.xdoctor.advice import offer, shown
from felixresp.commands.reports.xdoctor.rows import (
    Fields,
    Requests,
    ask,
    fields,
    ranked_groups,
)
from felixresp.job_format import queue_of
from felixresp.text.formatting import counted
from felixresp.text.labels import LABELS, label_of

_GROUPS_MAX = 20
_PARTITIONS_MAX = b"1024"


def ask_overview(key: bytes) -> Requests[Fields]:
    """Its ``rows`` are read already, and include the partitions of that name."""
    pattern = exactly(key)
    overview = yield from ask(b"XOVERVIEW", b"MATCH", pattern, b"LISTS", b"FULL")
    rows = [fields(row) for row in overview["rows"]]
    if b"{" not in key:
        pattern += b":{[0-9]*}"
        more = yield from ask(
            b"XOVERVIEW", b"MATCH", pattern, b"COUNT", _PARTITIONS_MAX
        )
        rows += (
            row for row in map(fields, more["rows"]) if queue_of(row["key"]) == key
        )
    return overview | {"rows": rows}


def describe(
    overview: Fields, key: bytes, name: bytes | None = None
) -> Requests[list[str]]:
    rows, now_ms = overview["rows"], overview["now"]
    if not rows:
        return _no_stream(overview, key)
    groups = [one for one in ranked_groups(rows) if name in (None, one["name"])]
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


def _no_stream(overview: Fields, key: bytes) -> list[str]:
    if lists := fields(overview["lists"])["rows"]:
        return advice.about_list(fields(lists[0]), overview["now"])
    where = "this database that this user may read"
    if overview.get("missing-shards"):
        where = "the shards that are up"
    return [
        f"There is no queue {shown(key)} in {where}.",
        offer("See which queues need attention", "XDOCTOR"),
    ]


def _group(group: Fields, now_ms: int) -> Requests[list[str]]:
    stream, name = group["stream"], group["name"]
    key = stream["key"]
    if name is None:
        title = advice.title(LABELS["nogroup"], key, [group])
        return [title, f"    {advice.reason(group['state'], group, now_ms)}"]
    position = yield from _explain(key, name)
    job, letter = fields(position.get("waits-for")), {}
    if troubled := advice.troubled_job(group):
        job = yield from _explain(key, name, troubled)
    hold = fields(stream["held-by"])
    if (hold.get("group"), hold.get("state")) == (name, b"dead"):
        letter = yield from _explain(key, name, hold["id"])
    blocked_by = position.get("blocked-by") or group["blocked-by"]
    return [
        advice.title(label_of(group["state"]), key, [group]),
        *advice.about_group(group, blocked_by, now_ms),
        *advice.about_job(key, name, job, now_ms),
        *advice.about_other_retries(group, job),
        *advice.about_letters(group, letter),
        *advice.about_tasks(group),
    ]


def _unlisted_group(
    key: bytes, name: bytes, rows: Sequence[Fields], now_ms: int
) -> Requests[list[str]]:
    """XOVERVIEW lists only a stream's worst groups, but XEXPLAIN knows any."""
    if rows and (position := (yield from _explain(rows[0]["key"], name))):
        stream_key, job = rows[0]["key"], fields(position["waits-for"])
        return [
            f"{shown(key)} {shown(name)} is not among the stream's worst groups.",
            offer("See its state", "XGROUP DESCRIBE", stream_key, name),
            *advice.about_job(stream_key, name, job, now_ms),
        ]
    return [
        f"{shown(key)} has no group {shown(name)} that this user may see.",
        offer("See its groups", "XDOCTOR", key),
    ]


def _explain(*args: bytes) -> Requests[Fields]:
    """Empty if the user may not ask, or the group or its shard has just gone."""
    with suppress(CommandError):
        return (yield from ask(b"XEXPLAIN", *args))
    return {}
