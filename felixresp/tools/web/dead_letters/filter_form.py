"""The filter of dead letters as the values of forms and links."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from felixresp.tools.display import bulk
from felixresp.tools.queries.bulk.filter import Filter
from felixresp.tools.web.key_filter import KEY_FIELDS, has_empty_key, read_key
from felixresp.tools.web.links import Value
from felixresp.tools.web.visit import Visit

CAUSES: Mapping[str, str] = {"": "Any", **bulk.CAUSES}
_MINUTE, _HOUR, _DAY = 60_000, 3_600_000, 86_400_000
AGES: Mapping[str, str] = {
    "": "Any time",
    "15min": "In the last 15 minutes",
    "1h": "In the last hour",
    "before-1h": "More than an hour ago",
    "before-1d": "More than a day ago",
    "before-7d": "More than a week ago",
}
_SINCE = {"15min": 15 * _MINUTE, "1h": _HOUR}
_UNTIL = {"before-1h": _HOUR, "before-1d": _DAY, "before-7d": 7 * _DAY}
_TEXTS = "reason", "exactly", "contains", "pattern", "task", "text"
# To select jobs without a task or a reason takes a parameter of its own, because a
# change refuses an empty filter.
_HAS_NONE = {"task": "no_task", "pattern": "no_reason", "exactly": "empty_reason"}


def has_unusable_filter(visit: Visit) -> bool:
    """Whether a filter is empty, mistyped or repeated, so that a change would take too
    much."""
    if has_empty_key(visit):
        return True
    usable = {
        name: bool(visit.name(name).strip()) for name in (*_TEXTS, *_HAS_NONE.values())
    }
    usable |= {name: visit.number(name) > 0 for name in ("since", "until")}
    for name, choices in (("cause", CAUSES), ("age", AGES)):
        usable[name] = bool(_choice(visit, name, choices))
    if visit.has_conflict((*usable, *KEY_FIELDS)):
        return True
    return not all(usable.get(name, True) for name in visit.values)


def _name_or_none(visit: Visit, field: str) -> bytes | None:
    if field in visit.values:
        return visit.name(field)
    return b"" if visit.text(_HAS_NONE[field]) else None


def _choice(visit: Visit, field: str, choices: Mapping[str, str]) -> str:
    return visit.text(field) if visit.text(field) in choices else ""


def link_values(visit: Visit) -> dict[str, Any]:
    """Return the request's filter for a link, in which an age stays relative."""
    return {
        "reason": visit.text("reason"),
        "exactly": _name_or_none(visit, "exactly"),
        "contains": visit.text("contains"),
        "pattern": _name_or_none(visit, "pattern"),
        "task": _name_or_none(visit, "task"),
        "job_key": read_key(visit),
        "cause": _choice(visit, "cause", CAUSES),
        "age": _choice(visit, "age", AGES),
        "text": visit.sought("text"),
        "since": visit.number("since") or None,
        "until": visit.number("until") or None,
    }


def read_filter(visit: Visit, now: int) -> Filter:
    values = link_values(visit)
    age = values["age"]
    prefix = values["reason"] if values["exactly"] is None else ""

    return Filter(
        text=values["text"].encode() or None,
        task=values["task"],
        key=values["job_key"],
        pattern=values["pattern"],
        is_for_fields=True,
        reason_prefix=prefix.encode() or None,
        reason_is=values["exactly"],
        reason_contains=values["contains"].encode() or None,
        cause=values["cause"] or None,
        since_ms=now - _SINCE[age] if age in _SINCE else values["since"],
        until_ms=now - _UNTIL[age] if age in _UNTIL else values["until"],
    )


def form_values(filter_: Filter) -> Mapping[str, Value | None]:
    """Return the filter for a change, with absolute times, so that it cannot drift."""
    values: dict[str, Value | None] = {
        "reason": (filter_.reason_prefix or b"").decode(),
        "exactly": filter_.reason_is,
        "contains": (filter_.reason_contains or b"").decode(),
        "pattern": filter_.pattern,
        "task": filter_.task,
        "job_key": filter_.key,
        "cause": filter_.cause,
        "text": (filter_.text or b"").decode(),
        "since": filter_.since_ms,
        "until": filter_.until_ms,
    }

    for name, has_none in _HAS_NONE.items():
        if values[name] == b"":
            values |= {name: None, has_none: 1}
    return values
