"""Escape, measure and wrap users' data for display.

Control, bidirectional and invisible characters, and bytes that are not UTF-8, are
written as Python escapes, so stored data cannot control the terminal.
"""

from __future__ import annotations

import json
import re
import shlex
from codecs import getincrementaldecoder
from collections.abc import Sequence
from contextlib import suppress
from unicodedata import category, east_asian_width

from felixresp.engine.groups.dlq.reasons import summary_of

# Printable but invisible: fillers, joiners, variation selectors.
_INVISIBLE = re.compile(
    "[\u034f\u115f\u1160\u17b4\u17b5\u180b-\u180f\u2800\u3164\ufe00-\ufe0f\uffa0"
    "\U000e0100-\U000e01ef]"
)
_JSON_TOKEN = re.compile(r'"(?:[^"\\]|\\.)*"|[{}\[\]:,]|[^\s"{}\[\]:,]+')
_HIDDEN_SPACE = re.compile(r"^ | $|(?<= ) ")
_MARKS_MAX = 4  # Combining marks per column; more would overlap adjacent lines.
_ELLIPSIS = "…"
_HEX_BYTES = 16
_CLI_PLAIN = frozenset(range(32, 127)) - frozenset(b'"\\$`!')
# Indentation budget for pretty-printed JSON: a base, plus spaces per input character.
_INDENT_BASE, _INDENT_PER_CHAR = 4096, 16


def printable(data: bytes) -> str:
    """Return the data as one line of escaped text."""
    text = data.decode("utf-8", "backslashreplace")
    if text.isascii() and text.isprintable():
        return text
    return "".join(map(_escape_char, text))


def visible_spaces(text: str) -> str:
    """Escape the spaces that a table or a browser would not show."""
    return _HIDDEN_SPACE.sub(r"\\x20", text)


def printable_value(data: bytes) -> str:
    """Return one line of text, or a hex preview of binary data."""
    return printable(data) if _is_text(data) else _hex(data)


def value_lines(data: bytes) -> Sequence[str]:
    """Return a value's escaped lines, pretty-printed if it is JSON."""
    if not _is_text(data):
        return [_hex(data)]
    text = data.decode()
    return printable_lines(json_lines(text) or text).split("\n")


def printable_lines(text: str) -> str:
    """Escape the text but keep its line feeds."""
    return "\n".join(printable(line.encode()) for line in text.split("\n"))


def reason_line(reason: bytes) -> str:
    """Return a failure reason for a list: of a stack trace, only the exception."""
    return printable(summary_of(reason))


def reason_text(reason: bytes) -> str:
    """Return a whole failure reason, with its line breaks and indentation."""
    lines = reason.replace(b"\r\n", b"\n").rstrip().split(b"\n")
    return "\n".join(printable(line.expandtabs(4)) for line in lines)


def whole_characters(start: bytes) -> bytes:
    """Drop an incomplete UTF-8 character from the end of a truncated value."""
    with suppress(UnicodeDecodeError):  # Binary data stays as it is.
        return getincrementaldecoder("utf-8")().decode(start).encode()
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
    """Pretty-print a JSON array or object; None for other text, or if the result would
    be mostly indentation.

    Tokens are copied, because loading and dumping could change keys and numbers.
    """
    if not text.startswith(("{", "[")):
        return None
    try:
        json.loads(text)
    except ValueError, RecursionError:
        return None

    lines, depth, previous = [""], 0, ""
    budget = _INDENT_BASE + _INDENT_PER_CHAR * len(text)
    for token in _JSON_TOKEN.findall(text):
        opened, closes = previous in ("{", "["), token in ("}", "]")
        if closes:
            depth -= 1
        if previous == "," or opened != closes:
            lines.append("  " * depth)
            budget -= 2 * depth
            if budget < 0:
                return None

        lines[-1] += f"{token} " if token == ":" else token
        if token in ("{", "["):
            depth += 1
        previous = token
    return "\n".join(lines)


def _escape_char(char: str) -> str:
    is_visible = char.isprintable() or category(char) == "Zs"
    if is_visible and not _INVISIBLE.match(char):
        return char
    return char.encode("unicode_escape").decode()


def width(text: str) -> int:
    """Return the text's width in terminal columns."""
    return len(text) if text.isascii() else sum(map(_width, text))


def _width(char: str) -> int:
    if category(char) in ("Mn", "Me"):
        return 0
    return 2 if east_asian_width(char) in "WF" else 1


def truncate(text: str, columns: int) -> str:
    """Shorten the text to ``columns``, ending in an ellipsis."""
    if width(text) <= columns and len(text) <= columns * _MARKS_MAX:
        return text
    return text[: _fitting(text, columns - 1)] + _ELLIPSIS


def wrapped(text: str, columns: int) -> Sequence[str]:
    """Wrap the text to ``columns``; 0 means no wrapping."""
    if not columns:
        return [text]

    lines = [""]
    for word in text.split(" "):
        longer = f"{lines[-1]} {word}" if lines[-1] else word
        if width(longer) <= columns:
            lines[-1] = longer
            continue

        # Start a new line, and split a word that is too long for one.
        at = 0
        while at < len(word):
            fitting = max(1, _fitting(word[at:], columns))
            lines.append(word[at : at + fitting])
            at += fitting
    return [line for line in lines if line]


def _fitting(text: str, columns: int) -> int:
    """Return the number of characters that fit in ``columns``."""
    free_columns = columns
    for count, char in enumerate(text[: columns * _MARKS_MAX]):
        free_columns -= _width(char)
        if free_columns < 0:
            return count
    return min(len(text), columns * _MARKS_MAX)


def shell_quoted(data: bytes) -> str:
    """Quote for a shell. Unprintable bytes use the ``$'...'`` form of bash and zsh."""
    text = printable(data)
    if text.encode() == data:
        return shlex.quote(text)
    safe = (
        chr(byte) if 32 <= byte < 127 and byte not in b"\\'" else f"\\x{byte:02x}"
        for byte in data
    )
    return f"$'{''.join(safe)}'"


def cli_quoted(data: bytes) -> str:
    """Quote for the prompt of redis-cli, in a form that no shell would expand."""
    text = printable(data)
    if text.encode() == data and not {"'", "\\"} & set(text):
        return f"'{text}'"
    safe = (chr(byte) if byte in _CLI_PLAIN else f"\\x{byte:02x}" for byte in data)
    return f'"{"".join(safe)}"'
