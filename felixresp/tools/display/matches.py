"""Show where a job has the text that was searched for."""

from __future__ import annotations

from typing import NamedTuple

from felixresp.text.escaping import printable, truncate, whole_characters
from felixresp.text.spellings import escaped_spelling
from felixresp.tools.queries.bulk.filter import Filter
from felixresp.tools.queries.details import Letter
from felixresp.tools.queries.jobs import Fields, Job

# Shown when a search finds nothing: lists show a job as a call, but it is stored as
# JSON.
HOW_STORED = (
    'Arguments are searched as the JSON that is stored: order=17 is "order":17.'
    " Case and spaces matter, so try the value alone."
)
_BEFORE, _AFTER = 12, 30  # Bytes around the text.
_NAME_COLUMNS = 30
# The bytes that cannot begin a UTF-8 character.
_CONTINUATION_BYTES = bytes(range(0x80, 0xC0))


class Match(NamedTuple):
    """Where a text was found (a field's name, or "reason"), and the text with what
    stands around it in its line. All parts are escaped."""

    place: str
    before: str
    text: str
    after: str

    def __str__(self) -> str:
        return f"{self.place}: {self.before}{self.text}{self.after}"


def match_of(text: bytes, fields: Fields, reason: bytes) -> Match:
    """Return the first match in a job that is known to have the text."""
    names = ((b"a field's name", name) for name, _ in fields)
    escaped = escaped_spelling(text) or text

    for place, value in (*fields, (b"reason", reason), *names):
        spelling = text if text in value else escaped
        if (at := value.find(spelling)) >= 0:
            return Match(
                truncate(printable(place), _NAME_COLUMNS),
                _before(value, at),
                printable(text),
                _after(value, at + len(spelling)),
            )

    # A listing has only the start of each value, so the match must lie beyond that.
    return Match("a long field", "…", printable(text), "…")


def matches(filter_: Filter, job: Job | Letter) -> list[Match]:
    """Return where a job has each of the texts that it was searched for."""
    found = []
    if filter_.text:
        reason = b"" if filter_.is_for_fields else job.reason
        found.append(match_of(filter_.text, job.fields or (), reason))
    if filter_.reason_contains:
        found.append(match_of(filter_.reason_contains, (), job.reason))
    return found


def _before(value: bytes, end: int) -> str:
    part = value[max(end - _BEFORE, 0) : end].rpartition(b"\n")[2]
    text = printable(part.lstrip(_CONTINUATION_BYTES))
    return f"…{text}" if len(part) < end else text


def _after(value: bytes, start: int) -> str:
    part = value[start : start + _AFTER].partition(b"\n")[0]
    text = printable(whole_characters(part))
    return f"{text}…" if start + len(part) < len(value) else text
