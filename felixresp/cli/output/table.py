"""A table as lines of text. Where there is little room, columns leave and names are
cut."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from felixresp.display.escaping import cut, width

_GAP = "  "
_NAME_MIN = 16  # Below that, names are hard to tell apart: first columns leave.


def _as_it_is(text: str) -> str:
    return text


@dataclass(frozen=True, slots=True)
class Column:
    title: str
    is_name: bool = False  # It stands on the left, and may be cut.
    leaves: int = 0  # The greatest leaves first; without a number it stays.
    paint: Callable[[str], str] = _as_it_is  # It gets the cell with its spaces.


def draw(
    columns: Sequence[Column], rows: Sequence[Sequence[str]], room: int
) -> Iterator[str]:
    """The lines, the first of which has the titles. ``room`` 0 is no limit."""
    lines = [[column.title for column in columns], *rows]
    widths = [max(map(width, cells)) for cells in zip(*lines, strict=True)]
    if room:
        widths = _fit(columns, widths, room)
    for number, line in enumerate(lines):
        shown = []
        for column, cell, columns_wide in zip(columns, line, widths, strict=True):
            if columns_wide:
                text = cut(cell, columns_wide)
                spaces = " " * (columns_wide - width(text))
                text = text + spaces if column.is_name else spaces + text
                shown.append(column.paint(text) if number else text)
        yield _GAP.join(shown).rstrip()


def _fit(columns: Sequence[Column], widths: Sequence[int], room: int) -> list[int]:
    """A column that leaves gets 0."""
    fitted = [min(columns_wide, room) for columns_wide in widths]
    names = [at for at, column in enumerate(columns) if column.is_name]

    def excess(name_max: int) -> int:
        least = [
            min(wide, name_max) if at in names else wide
            for at, wide in enumerate(fitted)
        ]
        return sum(wide + len(_GAP) for wide in least if wide) - len(_GAP) - room

    leaving = [at for at, column in enumerate(columns) if column.leaves]
    for at in sorted(leaving, key=lambda at: -columns[at].leaves):
        if excess(_NAME_MIN) > 0:
            fitted[at] = 0
    while excess(room) > 0:
        widest = max(names, key=lambda at: fitted[at])
        if fitted[widest] <= 1:
            break
        fitted[widest] -= 1
    return fitted
