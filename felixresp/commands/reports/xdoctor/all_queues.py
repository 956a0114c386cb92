"""XDOCTOR without a key: a headline, and three lines for each of the worst queues."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Any, NamedTuple

from felixresp.commands.error_texts import CommandError
from felixresp.commands.reports.xdoctor import advice
from felixresp.commands.reports.xdoctor.advice import offer, shown
from felixresp.commands.reports.xdoctor.rows import (
    Fields,
    Requests,
    ask,
    fields,
    needs_attention,
    ranked_groups,
    total,
)
from felixresp.engine.partitions import harm, holds_up
from felixresp.text.formatting import counted, number
from felixresp.text.labels import OLD_LETTERS, PARTLY_PAUSED, label_of

_SHOWN_MAX = 7  # Three lines each. With four others, that makes 25.
_OTHERS_MAX = 50  # The queues in which _leads() looks.


class _Finding(NamedTuple):
    harm: float
    lines: Sequence[str]


def ask_overview() -> Requests[Fields]:
    request = (
        b"XOVERVIEW WORST %d SORT retrying COUNT %d LISTS FULL"
        % (_SHOWN_MAX, _OTHERS_MAX)
    ).split()
    try:
        return (yield from ask(*request, b"BYQUEUE"))
    except CommandError as error:  # One shard cannot join partitions.
        if b"BYQUEUE" not in error.text:
            raise
    return (yield from ask(*request))


def describe(overview: Fields) -> Iterator[str]:
    lists, now_ms = fields(overview["lists"]), overview["now"]
    count = overview.get("queues", overview["streams"]) + lists["count"]
    needing = fields(overview["states"])["look"] + lists["unconsumed"]
    yield _headline(overview, count, needing)
    worst = _by_queue(overview["worst"])
    found = [_finding(name, groups, now_ms) for name, groups in worst.items()]
    for row in map(fields, lists["worst"]):
        found.append(_Finding(row["length"], advice.about_list(row, now_ms)))
    for finding in sorted(found, key=lambda one: -one.harm)[:_SHOWN_MAX]:
        yield from finding.lines
    if needing > _SHOWN_MAX:
        more = counted(needing - _SHOWN_MAX, "more queue needs", "more queues need")
        yield f"{more} attention: felixresp queues lists all."
    elif not count:
        yield offer("See the other databases", "XOVERVIEW DATABASES")
    elif len(found) < _SHOWN_MAX:
        queues = _by_queue(overview["rows"])
        others = {name: queues[name] for name in queues if name not in worst}
        yield from _leads(others, is_calm=not needing)


def _by_queue(rows: Sequence[Any]) -> dict[bytes, list[Fields]]:
    """Return each queue's ranked groups, in the order of the rows."""
    queues = groupby(map(fields, rows), key=lambda row: row.get("queue") or row["key"])
    return {name: ranked_groups(list(streams)) for name, streams in queues}


def _headline(overview: Fields, count: int, needing: int) -> str:
    queues = counted(count, "queue")
    if needing:
        some = queues if count == 1 else f"{number(needing)} of {queues}"
        return f"{some} {'needs' if needing == 1 else 'need'} attention"
    if overview.get("missing-shards") or overview["full"]:
        return "The server needs attention"
    if not count:
        return "No queues in this database"
    nouns = {"dead-letters": "dead letter", "retrying": "retrying job"}
    if failed := [counted(overview[f], nouns[f]) for f in nouns if overview.get(f)]:
        return f"{queues}, with {' and '.join(failed)}"
    return f"{queues} is healthy" if count == 1 else f"All {queues} are healthy"


def _finding(name: bytes, groups: Sequence[Fields], now_ms: int) -> _Finding:
    """Describe a queue by its worst group, in all its partitions."""
    group = groups[0]
    state, key = group["state"], group["stream"]["key"]
    members = [one for one in groups if one["name"] == group["name"]]
    alike = [one for one in members if one["state"] == state]
    sums = {field: total(alike, field) for field in ("delayed", "dead-hour")}
    label, reason = label_of(state), advice.reason(state, group | sums, now_ms)
    held_up = total([one for one in members if holds_up(one["state"])], "waiting")
    harmed = harm(total(groups, "dead-letters"), total(groups, "delayed"), held_up)
    if not needs_attention(group):
        harmed, label, reason = -1, OLD_LETTERS, "None is from the last hour."
    elif len(alike) < len(members):
        reason = f"In {number(len(alike))} of {len(members)} partitions: {reason}"
        label = PARTLY_PAUSED if state == "paused" else label
    if group["name"] is None:
        command = offer("See its jobs", "XRANGE", key, "- + COUNT 10")
    elif state == "paused" and list(filter(needs_attention, groups)) == [group]:
        command = offer("Resume delivery", "XGROUP RESUME", key, group["name"])
    else:
        command = offer("See what to do", "XDOCTOR", name)
    title = advice.title(label, name, members)
    return _Finding(harmed, [title, f"    {reason}", command])


def _leads(queues: dict[bytes, list[Fields]], *, is_calm: bool) -> Iterator[str]:
    """Point to two queues at most that need no attention, and may yet be stuck.

    A group without workers needs attention after a minute, so it is named only if the
    server ``is_calm``.
    """
    for name, groups in queues.items():
        if retrying := total(groups, "delayed"):
            jobs = counted(retrying, "job is", "jobs are")
            yield offer(f"{jobs} retrying in {shown(name)}", "XDOCTOR", name, indent="")
            break
    for name, groups in queues.items():
        unread = [one for one in groups if one["waiting"] and not one.get("workers")]
        if any(is_calm or one["name"] is None for one in unread):
            purpose = f"No worker is connected to {shown(name)}"
            yield offer(purpose, "XDOCTOR", name, indent="")
            break
