"""What the fields of entries have, as a page may show it."""

from __future__ import annotations

from dataclasses import dataclass

from felixresp.display.escaping import json_lines, shown, shown_lines, whole_characters

_HEX_BYTES = 64
_VALUE_MAX = 64 * 1024  # A page shows so much of one value.


@dataclass(frozen=True, slots=True)
class Value:
    """``kind`` says what is special about it, or is empty."""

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
        return Value(shown_lines(text), kind, is_block=True)
    if lines := json_lines(text):
        return Value(shown_lines(lines), f"JSON, {size}", is_block=True)
    if "\n" in text:
        return Value(shown_lines(text), is_block=True)
    return Value(shown(value))


def _decoded(value: bytes) -> str | None:
    """As much of it as is shown; None if that is no text."""
    start = value[:_VALUE_MAX]
    if len(value) > _VALUE_MAX:
        start = whole_characters(start)
    try:
        return start.decode()
    except UnicodeDecodeError:
        return None
