"""Checks what XGROUP KEYS and XOVERVIEW say of keys against a recount in the model.

A pending entry that was deleted counts for its key only for a while. So each count
lies between the recount without such entries and the one with them.
"""

from __future__ import annotations

from collections import Counter
from typing import Any

from tests.simulation.promises import Promise, require, same
from tests.simulation.scheduling.model import (
    CLAIMED,
    DELAYED,
    OWED,
    SUSPENDED,
    UNTIL_RESUMED,
    Group,
    Rule,
)
from tests.support.replies import as_dict

COLUMNS = {
    OWED: "waiting",
    CLAIMED: "running",
    DELAYED: "retrying",
    SUSPENDED: "suspended",
}


def _recount(group: Group, *keys: str) -> tuple[Counter[str], Counter[str]]:
    """The fewest and the most jobs that the keys may have, by column."""
    least = Counter("waiting" for id_ in group.new if group.key(id_) in keys)
    most = least.copy()
    for id_, item in group.pending.items():
        if group.limits.key(item.fields) in keys:
            least[COLUMNS[item.state]] += id_ in group.entries
            most[COLUMNS[item.state]] += 1
    return least, most


def _between(least: int, shown: int, most: int, told: object) -> None:
    require(Promise.KEY_COUNTS, least <= shown <= most, (least, shown, most, told))


def check_keys(group: Group, shown: dict[str, Any], now_ms: int) -> None:
    rows = {row["key"]: row for row in map(as_dict, shown["rows"])}
    needed = {key for key, rule in group.rules.items() if rule != Rule()}
    same(Promise.KEY_COUNTS, shown["with-rules"], len(needed))
    if shown["exact"]:
        unfinished = group.new | (group.pending.keys() & group.entries.keys())
        needed |= set(map(group.key, unfinished)) - {""}
        deleted = len(group.pending.keys() - group.entries.keys())
        _between(len(needed), shown["keys"], len(needed) + deleted, shown)
    require(Promise.KEY_COUNTS, needed <= rows.keys(), (needed, rows))
    backlogs = [sum(row[name] for name in COLUMNS.values()) for row in rows.values()]
    same(Promise.KEY_COUNTS, backlogs, sorted(backlogs, reverse=True))
    for key, row in rows.items():
        is_paused = row["blocked-by"] == "paused"
        until_ms = row["paused-until"] or UNTIL_RESUMED * is_paused
        rule = Rule(until_ms, row["own-in-flight"], row["own-rate"])
        same(Promise.KEY_COUNTS, rule, group.rule(key))
        least, most = _recount(group, key)
        for name in COLUMNS.values():
            _between(least[name] * shown["exact"], row[name], most[name], (name, row))
        if shown["exact"] and least == most:
            same(Promise.KEY_COUNTS, row["blocked-by"], _blocked_by(group, key, now_ms))


def _blocked_by(group: Group, key: str, now_ms: int) -> str:
    if group.is_paused(key):
        return "paused"
    if not group.lane(key):
        return ""
    if group.key_is_full(key, with_deleted=False):
        return "in-flight"
    return "rate" if group.rate_is_used(now_ms, key) else ""


def check_paused(group: Group, row: dict[str, Any]) -> None:
    paused = set(filter(group.is_paused, group.rules))
    same(Promise.KEY_COUNTS, row["paused-keys"], len(paused))
    least, most = _recount(group, *paused)
    _between(least.total(), row["paused-jobs"], most.total(), "paused-jobs")
    for name in ("waiting", "retrying"):
        _between(least[name], row[f"paused-{name}"], most[name], f"paused-{name}")
    if least == most:
        jobs = {key: _recount(group, key)[0].total() for key in paused}
        named = {one["key"]: one["jobs"] for one in map(as_dict, row["largest-paused"])}
        require(Promise.KEY_COUNTS, named.items() <= jobs.items(), (named, jobs))
        largest = sorted(jobs.values(), reverse=True)[:3]
        same(Promise.KEY_COUNTS, list(named.values()), largest)
