"""What users stored, as a terminal may show it: it stays text, whatever it says.

Characters that move the cursor, change the direction of writing or cannot be seen are
written as in Python, and so are bytes that are no text.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Sequence
from unicodedata import category, east_asian_width

# Letters and marks that show nothing: fillers, joiners, variation selectors.
_BLANK = re.compile(
    "[\u034f\u115f\u1160\u17b4\u17b5\u180b-\u180f\u2800\u3164\ufe00-\ufe0f\uffa0"
    "\U000e0100-\U000e01ef]"
)
_JSON_TOKEN = re.compile(r'"(?:[^"\\]|\\.)*"|[{}\[\]:,]|[^\s"{}\[\]:,]+')
_MARKS_MAX = 4  # On a column: more would run over the lines above and below.
_CUT = "…"
_HEX_BYTES = 16
# Before the lines of JSON may stand so many spaces, and so many for each character.
_SPACES, _SPACES_EACH = 4096, 16


def shown(data: bytes) -> str:
    """On one line."""
    text = data.decode("utf-8", "backslashreplace")
    if text.isascii() and text.isprintable():
        return text
    return "".join(map(_shown, text))


def shown_value(data: bytes) -> str:
    """On one line. What is no text is shown in hex, as much as one knows it by."""
    return shown(data) if _is_text(data) else _hex(data)


def shown_whole(data: bytes) -> Sequence[str]:
    """The lines that it has, or that it gets if it is JSON."""
    if not _is_text(data):
        return [_hex(data)]
    text = data.decode()
    return shown_lines(json_lines(text) or text).split("\n")


def shown_lines(text: str) -> str:
    """As it is laid out: line feeds stay."""
    return "\n".join(shown(line.encode()) for line in text.split("\n"))


def whole_characters(start: bytes) -> bytes:
    """Of a value that was cut: without the part of a character at its end."""
    try:
        start.decode()
    except UnicodeDecodeError as error:
        if error.reason == "unexpected end of data":
            return start[: error.start]
    return start


def _is_text(data: bytes) -> bool:
    try:
        data.decode()
    except UnicodeDecodeError:
        return False
    return True


def _hex(data: bytes) -> str:
    more = " …" if len(data) > _HEX_BYTES else ""
    return f"{data[:_HEX_BYTES].hex(' ')}{more} ({len(data):,} bytes)"


def json_lines(text: str) -> str | None:
    """JSON on lines, if it is a list or an object. Names and numbers stay as they were
    written, which reading and writing them anew would not promise. What is so deep that
    it would be mostly spaces stays as it is."""
    if not text.startswith(("{", "[")):
        return None
    try:
        json.loads(text)
    except (ValueError, RecursionError):
        return None
    lines, depth, previous = [""], 0, ""
    room = _SPACES + _SPACES_EACH * len(text)
    for token in _JSON_TOKEN.findall(text):
        opened, closes = previous in ("{", "["), token in ("}", "]")
        depth -= closes
        if previous == "," or opened != closes:
            lines.append("  " * depth)
            room -= 2 * depth
            if room < 0:
                return None
        lines[-1] += f"{token} " if token == ":" else token
        depth += token in ("{", "[")
        previous = token
    return "\n".join(lines)


def _shown(char: str) -> str:
    is_seen = char.isprintable() or category(char) == "Zs"
    if is_seen and not _BLANK.match(char):
        return char
    return char.encode("unicode_escape").decode()


def width(text: str) -> int:
    """So many columns it takes."""
    return len(text) if text.isascii() else sum(map(_width, text))


def _width(char: str) -> int:
    if category(char) in ("Mn", "Me"):
        return 0
    return 2 if east_asian_width(char) in "WF" else 1


def cut(text: str, columns: int) -> str:
    """What does not fit ends with a sign of it."""
    if width(text) <= columns and len(text) <= columns * _MARKS_MAX:
        return text
    return text[: _fitting(text, columns - 1)] + _CUT


def wrapped(text: str, columns: int) -> Sequence[str]:
    """Whole, on lines of so many columns; no columns are one line."""
    if not columns:
        return [text]
    lines = [""]
    for rest in text.split(" "):
        longer = f"{lines[-1]} {rest}" if lines[-1] else rest
        if width(longer) <= columns:
            lines[-1] = longer
            continue
        at = 0
        while at < len(rest):
            fitting = max(1, _fitting(rest[at:], columns))
            lines.append(rest[at : at + fitting])
            at += fitting
    return [line for line in lines if line]


def _fitting(text: str, columns: int) -> int:
    """So many characters fit."""
    left = columns
    for count, char in enumerate(text[: columns * _MARKS_MAX]):
        left -= _width(char)
        if left < 0:
            return count
    return min(len(text), columns * _MARKS_MAX)


def typed(data: bytes) -> str:
    """As one types it in a shell; bash and zsh also know the form for what cannot be
    typed."""
    text = shown(data)
    if text.encode() == data:
        return shlex.quote(text)
    safe = (
        chr(byte) if 32 <= byte < 127 and byte not in b"\\'" else f"\\x{byte:02x}"
        for byte in data
    )
    return f"$'{''.join(safe)}'"
