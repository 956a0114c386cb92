"""The dead-letter filter: read from a form, and written as XDLQ options or links."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from felixresp.tools.display.escaping import printable, reason_line
from felixresp.tools.display.formatting import timestamp
from felixresp.tools.display.matches import Match, letter_matches
from felixresp.tools.queries.connection import Arg
from felixresp.tools.queries.details import Letter
from felixresp.tools.web.links import Value
from felixresp.tools.web.visit import Visit

CAUSES: Mapping[str, str] = {
    "": "Any",
    "attempts": "Attempts exhausted",
    "consumer": "Failed permanently",
}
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
# "Has none" is a parameter of its own, because a change refuses an empty one.
_HAS_NONE = {"task": "no_task", "pattern": "no_reason", "exactly": "empty_reason"}


def has_unusable_filter(visit: Visit) -> bool:
    """Whether a filter is empty or mistyped, so that a change would take too much."""
    usable = {
        name: bool(visit.name(name).strip()) for name in (*_TEXTS, *_HAS_NONE.values())
    }
    usable |= {name: visit.number(name) > 0 for name in ("since", "until")}
    for name, choices in (("cause", CAUSES), ("age", AGES)):
        usable[name] = visit.text(name) != "" and visit.text(name) in choices
    return not all(usable.get(name, True) for name in visit.values)


def _name_or_none(visit: Visit, field: str) -> bytes | None:
    if field in visit.values:
        return visit.name(field)
    return b"" if visit.text(_HAS_NONE[field]) else None


@dataclass(frozen=True, slots=True)
class LetterFilter:
    """``reason`` is a prefix. ``exactly`` is a whole reason, which may be empty, as
    may ``pattern`` and ``task``."""

    reason: str = ""
    exactly: bytes | None = None
    cause: str = ""
    age: str = ""
    text: str = ""
    since: int = 0
    until: int = 0
    contains: str = ""
    pattern: bytes | None = None
    task: bytes | None = None

    @classmethod
    def read(cls, visit: Visit, now: int) -> LetterFilter:
        age = visit.text("age")
        age = age if age in AGES else ""
        cause = visit.text("cause")
        return cls(
            visit.text("reason"),
            _name_or_none(visit, "exactly"),
            cause if cause in CAUSES else "",
            age,
            visit.text("text"),
            now - _SINCE[age] if age in _SINCE else visit.number("since"),
            now - _UNTIL[age] if age in _UNTIL else visit.number("until"),
            visit.text("contains"),
            _name_or_none(visit, "pattern"),
            _name_or_none(visit, "task"),
        )

    @property
    def task_text(self) -> str:
        return f"task “{printable(self.task)}”" if self.task else "no task"

    def arguments(self) -> Sequence[Arg]:
        options: list[Arg] = []
        if self.exactly is not None:
            options += ["REASONIS", self.exactly]
        elif self.reason:
            options += ["REASON", self.reason]
        if self.pattern is not None:
            options += ["PATTERN", self.pattern]
        if self.task is not None:
            options += ["TASK", self.task]
        for name, value in (
            ("REASONCONTAINS", self.contains),
            ("CAUSE", self.cause),
            ("SINCE", self.since),
            ("UNTIL", self.until),
            ("TEXT", self.text),
        ):
            options += [name, value] if value else []
        return options

    def values(self) -> Mapping[str, Value | None]:
        """Return query values for a link, in which an age stays relative."""
        return {
            "reason": self.reason,
            "exactly": self.exactly,
            "contains": self.contains,
            "pattern": self.pattern,
            "task": self.task,
            "cause": self.cause,
            "age": self.age,
            "text": self.text,
        }

    def fixed(self, now: int) -> LetterFilter:
        """Exclude jobs that are dead-lettered after ``now``."""
        return replace(self, until=min(self.until or now, now))

    def fixed_values(self) -> Mapping[str, Value | None]:
        """Return form values with absolute times, so the selection cannot drift."""
        times = {"since": self.since or None, "until": self.until or None}
        values = {**self.values(), "age": None, **times}
        for name, has_none in _HAS_NONE.items():
            if values[name] == b"":
                values |= {name: None, has_none: 1}
        return values

    def matches(self, letter: Letter) -> Sequence[Match]:
        return letter_matches(letter, self.text.encode(), self.contains.encode())

    def describe(self, now: int) -> str:
        parts = [] if self.task is None else [self.task_text]
        if self.exactly is not None:
            parts.append(self._reason_text)
        elif self.reason:
            parts.append(f"reason starts with “{self.reason}”")
        if self.pattern is not None:
            like = f"reason like “{printable(self.pattern)}”"
            parts.append(like if self.pattern else "no reason")
        if self.contains:
            parts.append(f"reason contains “{self.contains}”")
        if self.cause:
            parts.append(CAUSES[self.cause].lower())
        if self.text:
            parts.append(f"“{self.text}” in a field")
        if self.since:
            parts.append(f"failed since {timestamp(self.since, now)}")
        if self.until:
            parts.append(f"failed before {timestamp(self.until, now)}")
        text = ", ".join(parts) or "all"
        return text[0].upper() + text[1:]

    @property
    def _reason_text(self) -> str:
        return f"reason “{reason_line(self.exactly)}”" if self.exactly else "no reason"
