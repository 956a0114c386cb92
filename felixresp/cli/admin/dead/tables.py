"""Tables of dead letters and of their failure reasons."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from felixresp.cli.output.table import Column
from felixresp.cli.output.terminal import Terminal
from felixresp.text.escaping import (
    printable,
    printable_value,
    reason_line,
    whole_characters,
)
from felixresp.text.formatting import age, number
from felixresp.tools.display.explanations import pattern_line
from felixresp.tools.display.matches import matches
from felixresp.tools.display.task_calls import task_call
from felixresp.tools.queries.bulk.filter import Filter
from felixresp.tools.queries.details import REASONS_MAX, Letter, Reason

_REASONS_SHOWN = 10
_CAUSES = {
    "attempts": "attempts exhausted",
    "consumer": "failed permanently",
    "": "both",
}
_DELETED = "(no longer in the stream)"


def reason_lines(
    terminal: Terminal, reasons: Sequence[Reason], now: int
) -> Iterator[str]:
    """Yield a table of the most frequent reasons."""
    columns = (
        Column("Count"),
        Column("Last", drop_order=1),
        Column("Cause", is_name=True, drop_order=2),
        Column("Pattern"),
        Column("Reason", is_name=True),
    )

    rows = [
        (
            number(one.count),
            f"{age(now - one.last, 1)} ago",
            _CAUSES.get(one.cause, one.cause),
            one.pattern_id,
            pattern_line(one) or "(none given)",
        )
        for one in reasons[:_REASONS_SHOWN]
    ]

    yield from terminal.table(columns, rows)
    if len(reasons) > _REASONS_SHOWN:
        at_least = "at least " if len(reasons) == REASONS_MAX else ""
        yield f"and {at_least}{number(len(reasons) - _REASONS_SHOWN)} more reasons"


def letter_lines(
    terminal: Terminal, key: bytes, filter_: Filter, letters: Sequence[Letter], now: int
) -> Iterator[str]:
    """Yield a table, with the partitions and the matches of a text if there are any."""
    # Partition, the first column, and Found in, the last, are cut off unless needed.
    first_column = 0 if any(one.stream != key for one in letters) else 1
    found = ["; ".join(map(str, matches(filter_, one))) for one in letters]
    end_column = None if any(found) else -1

    calls = [task_call(one.fields or ()) for one in letters]
    columns = (
        Column("Partition", is_name=True),
        Column("Entry"),
        Column("Failed"),
        Column("Attempts", drop_order=2),
        Column("Last worker", is_name=True, drop_order=1),
        Column("Reason", is_name=True),
        Column("Task" if all(calls) else "Fields", is_name=True),
        Column("Found in", is_name=True),
    )

    rows = [
        (
            printable(one.stream),
            printable(one.id),
            f"{age(now - one.dead_at, 1)} ago",
            number(one.attempts),
            printable(one.last_consumer),
            reason_line(one.reason),
            call or _fields(one),
            where,
        )
        for one, call, where in zip(letters, calls, found, strict=True)
    ]
    yield from terminal.table(
        columns[first_column:end_column], [row[first_column:end_column] for row in rows]
    )


def _fields(letter: Letter) -> str:
    if not letter.present:
        return _DELETED
    fields = letter.fields or ()
    if letter.cut:
        fields = [
            (whole_characters(name), whole_characters(one)) for name, one in fields
        ]
    return " ".join(
        f"{printable(name)}={printable_value(value)}" for name, value in fields
    )
