"""Prepare an entry's field values for display: text, JSON or binary."""

from __future__ import annotations

from dataclasses import dataclass

from felixresp.text.escaping import (
    json_lines,
    printable,
    printable_lines,
    whole_characters,
)

_HEX_BYTES = 64
_VALUE_MAX = 64 * 1024  # Bytes shown of one value.


@dataclass(frozen=True, slots=True)
class Value:
    """A value for display. ``kind`` is an optional note, such as its format and
    size."""

    text: str
    kind: str = ""
    is_block: bool = False


def read_value(value: bytes) -> Value:
    size = f"{len(value):,} bytes"
    text = _decoded(value)
    if text is None:
        more = " …" if len(value) > _HEX_BYTES else ""
        return Value(value[:_HEX_BYTES].hex(" ") + more, f"not text, {size}")
    if len(value) > _VALUE_MAX:
        kind = f"the first {_VALUE_MAX:,} of {size}"
        return Value(printable_lines(text), kind, is_block=True)
    if lines := json_lines(text):
        return Value(printable_lines(lines), f"JSON, {size}", is_block=True)
    if "\n" in text:
        return Value(printable_lines(text), is_block=True)
    return Value(printable(value))


def _decoded(value: bytes) -> str | None:
    """Decode the part that is shown; None if it is not UTF-8."""
    start = value[:_VALUE_MAX]
    if len(value) > _VALUE_MAX:
        start = whole_characters(start)
    try:
        return start.decode()
    except UnicodeDecodeError:
        return None
