"""Text tables. On a narrow terminal, columns are dropped and names truncated."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from felixresp.text.escaping import truncate, width

_GAP = "  "
_NAME_MIN = 16  # Columns are dropped before names get shorter than this.


def _unstyled(text: str) -> str:
    return text


@dataclass(frozen=True, slots=True)
class Column:
    title: str
    is_name: bool = False  # Left-aligned, and may be truncated.
    drop_order: int = 0  # The highest is dropped first; 0 is never dropped.
    paint: Callable[[str], str] = _unstyled  # Receives the padded cell.


def draw(
    columns: Sequence[Column], rows: Sequence[Sequence[str]], max_width: int
) -> Iterator[str]:
    """Yield the header and the rows. ``max_width`` 0 means no limit."""
    lines = [[column.title for column in columns], *rows]
    widths = [max(map(width, cells)) for cells in zip(*lines, strict=True)]
    if max_width:
        widths = _fit(columns, widths, max_width)

    for number, line in enumerate(lines):
        drawn = []
        for column, cell, column_width in zip(columns, line, widths, strict=True):
            if column_width:
                text = truncate(cell, column_width) if max_width else cell
                spaces = " " * (column_width - width(text))
                text = text + spaces if column.is_name else spaces + text
                drawn.append(column.paint(text) if number else text)
        yield _GAP.join(drawn).rstrip()


def _fit(columns: Sequence[Column], widths: Sequence[int], max_width: int) -> list[int]:
    """Return widths that fit in ``max_width``, with 0 for a dropped column."""
    fitted = [min(column_width, max_width) for column_width in widths]
    names = [at for at, column in enumerate(columns) if column.is_name]

    def excess(name_max: int) -> int:
        narrowed = [
            min(wide, name_max) if at in names else wide
            for at, wide in enumerate(fitted)
        ]
        return (
            sum(wide + len(_GAP) for wide in narrowed if wide) - len(_GAP) - max_width
        )

    droppable = [at for at, column in enumerate(columns) if column.drop_order]
    for at in sorted(droppable, key=lambda at: -columns[at].drop_order):
        if excess(_NAME_MIN) > 0:
            fitted[at] = 0
    while excess(max_width) > 0:
        widest = max(names, key=lambda at: fitted[at])
        if fitted[widest] <= 1:
            break
        fitted[widest] -= 1
    return fitted
