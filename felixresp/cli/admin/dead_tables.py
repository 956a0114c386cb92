"""Dead letters and their reasons, as lines."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from felixresp.cli.output.table import Column
from felixresp.cli.output.terminal import Terminal
from felixresp.client.details import REASONS_MAX, Letter, Reason
from felixresp.display.escaping import shown, shown_value, whole_characters
from felixresp.display.formatting import age, number

_SHOWN = 10
_CAUSES = {"attempts": "attempts exhausted", "consumer": "failed permanently"}
_GONE = "(no longer in the stream)"


def reason_lines(
    terminal: Terminal, reasons: Sequence[Reason], now: int
) -> Iterator[str]:
    """Most frequent first."""
    columns = (
        Column("Count"),
        Column("Last", leaves=1),
        Column("Cause", is_name=True, leaves=2),
        Column("Reason", is_name=True),
    )
    rows = [
        (
            number(one.count),
            f"{age(now - one.last, 1)} ago",
            _CAUSES.get(one.cause, one.cause),
            shown(one.reason) or "(none given)",
        )
        for one in reasons[:_SHOWN]
    ]
    yield from terminal.table(columns, rows)
    if len(reasons) > _SHOWN:
        at_least = "at least " if len(reasons) == REASONS_MAX else ""
        yield f"and {at_least}{number(len(reasons) - _SHOWN)} more reasons"


def letter_lines(
    terminal: Terminal, letters: Sequence[Letter], now: int
) -> Iterator[str]:
    columns = (
        Column("Entry"),
        Column("Failed"),
        Column("Attempts", leaves=2),
        Column("Last worker", is_name=True, leaves=1),
        Column("Reason", is_name=True),
        Column("Fields", is_name=True),
    )
    rows = [
        (
            shown(one.id),
            f"{age(now - one.dead_at, 1)} ago",
            number(one.attempts),
            shown(one.last_consumer),
            shown(one.reason),
            _fields(one),
        )
        for one in letters
    ]
    yield from terminal.table(columns, rows)


def _fields(letter: Letter) -> str:
    if not letter.present:
        return _GONE
    fields = letter.fields or ()
    if letter.cut:
        fields = [
            (whole_characters(name), whole_characters(one)) for name, one in fields
        ]
    return " ".join(f"{shown(name)}={shown_value(value)}" for name, value in fields)
