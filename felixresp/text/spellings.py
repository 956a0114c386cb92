"""The two spellings of a text that is searched for: ``é``, and JSON's ``\\u00e9``.

Many producers escape the letters beyond ASCII, and the tools show them unescaped. A
request therefore gives the option TEXT twice, the escaped spelling first. A server
before 0.9.0 just uses the last TEXT, whereas it would refuse a new option.
"""

from __future__ import annotations

import json
import re

_BEYOND_ASCII = re.compile(r"[^\x00-\x7f]+")


def escaped_spelling(text: bytes) -> bytes:
    """Return the text with JSON's escapes; empty if it needs none, or is not UTF-8."""
    if text.isascii():
        return b""
    try:
        letters = text.decode()
    except UnicodeDecodeError:
        return b""
    return _BEYOND_ASCII.sub(lambda run: json.dumps(run[0])[1:-1], letters).encode()


def text_options(text: bytes) -> tuple[str | bytes, ...]:
    """Return the options with which the server finds the text in either spelling."""
    escaped = escaped_spelling(text)
    return ("TEXT", escaped, "TEXT", text) if escaped else ("TEXT", text)


def other_spelling(earlier: bytes | None, text: bytes) -> bytes:
    """Return the escaped spelling to search for besides ``text``; empty for none.

    ``earlier`` is the request's previous TEXT. Normally the last TEXT replaces it, but
    if it is the escaped spelling of ``text``, both are searched for.
    """
    return earlier if earlier and earlier == escaped_spelling(text) else b""


def has_text(data: bytes, text: bytes, escaped: bytes) -> bool:
    return text in data or (escaped != b"" and escaped in data)
