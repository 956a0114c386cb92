"""The two spellings of a text that is searched for: ``é``, and JSON's ``\\u00e9``.

Many producers escape the letters beyond ASCII, and the tools show them unescaped. So
the option TEXT matches both.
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


def has_text(data: bytes, text: bytes, escaped: bytes) -> bool:
    return text in data or (escaped != b"" and escaped in data)
