"""Rewrite a cron line as people type it into the words that cronsim understands."""

from __future__ import annotations

import re
from typing import Final

from felixresp.engine.errors import EngineError

_SHORTCUTS: Final = {
    "@YEARLY": "0 0 1 1 *",
    "@ANNUALLY": "0 0 1 1 *",
    "@MONTHLY": "0 0 1 * *",
    "@WEEKLY": "0 0 * * 0",
    "@DAILY": "0 0 * * *",
    "@MIDNIGHT": "0 0 * * *",
    "@HOURLY": "0 * * * *",
}
_MONTHS: Final = (
    *("JANUARY", "FEBRUARY", "MARCH", "APRIL", "MAY", "JUNE", "JULY", "AUGUST"),
    *("SEPTEMBER", "OCTOBER", "NOVEMBER", "DECEMBER"),
)
_DAYS: Final = (
    *("SUNDAY", "MONDAY", "TUESDAY", "WEDNESDAY", "THURSDAY", "FRIDAY", "SATURDAY"),
)
# The values and names of each field, from the seconds on.
_FIELDS: Final[tuple[tuple[range, tuple[str, ...]], ...]] = (
    (range(60), ()),
    (range(60), ()),
    (range(24), ()),
    (range(1, 32), ()),
    (range(1, 13), _MONTHS),
    (range(7), _DAYS),
)
_NAME: Final = re.compile(r"(?<![A-Z0-9])[A-Z]{3,}(?![A-Z0-9])")
_RANGE: Final = re.compile(r"(\d+)-(\d+)(?:/(0*[1-9]\d*))?")


class BadCronLine(EngineError):
    """The line is invalid; the argument says why."""


def plain_words(words: list[str]) -> list[str]:
    """Return the line's fields without shortcuts, names, ``?`` or ranges that wrap.

    Raises BadCronLine for an unknown shortcut. cronsim finds the other errors.
    """
    words = [word.upper() for word in words]
    if words and words[0].startswith("@"):
        if len(words) > 1 or words[0] not in _SHORTCUTS:
            msg = f"the shortcuts are {', '.join(_SHORTCUTS).lower()}"
            raise BadCronLine(msg)
        return _SHORTCUTS[words[0]].split()

    if len(words) not in (5, 6):
        return words
    for day in (-3, -1):  # The day of the month, and the day of the week.
        if words[day] == "?":
            words[day] = "*"

    plain: list[str] = []
    for word, (values, names) in zip(words, _FIELDS[-len(words) :], strict=True):
        terms = [_names_to_numbers(term, values, names) for term in word.split(",")]
        plain.append(",".join(_expand_wraparound(term, values) for term in terms))
    return plain


def check_steps(line: bytes) -> None:
    """Raise BadCronLine if a step of an otherwise valid line is beyond its field.

    A step starts again in each round of its field, so ``*/90`` would mean each hour.
    """
    words = line.decode().split()
    for word, (values, _) in zip(reversed(words), reversed(_FIELDS), strict=False):
        for term in word.split(","):
            step = term.partition("/")[2]
            if step.isdecimal() and int(step) > len(values):
                msg = (
                    f"the step of {term} is beyond the {len(values)} values of its"
                    " field: use a step in a larger field, or several schedules"
                )
                raise BadCronLine(msg)


def _names_to_numbers(term: str, values: range, names: tuple[str, ...]) -> str:
    """Replace names of months or days by numbers. Three letters of a name suffice."""

    def number(typed: re.Match[str]) -> str:
        found = (at for at, name in enumerate(names) if name.startswith(typed[0]))
        return next((str(values[at]) for at in found), typed[0])

    return _NAME.sub(number, term)


def _expand_wraparound(term: str, values: range) -> str:
    """List the values of a range that wraps around, such as 22-2 or 5-1."""
    found = _RANGE.fullmatch(term)
    if found is None:
        return term

    start, end = int(found[1]), int(found[2])
    # Leave ordinary and invalid ranges to cronsim. As a weekday, 7 is valid: Sunday.
    if start <= end or end not in values or start > max(values[-1], 7):
        return term
    around = [*range(start, values.stop), *range(values.start, end + 1)]
    return ",".join(map(str, around[:: int(found[3] or 1)]))
