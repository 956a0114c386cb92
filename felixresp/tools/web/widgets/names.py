"""Show names so that similar ones can be told apart."""

from __future__ import annotations

import re

from felixresp.text.escaping import printable

_KEY_LENGTH = 48
_COLLAPSED_SPACE = re.compile(r"^ | $|(?<= ) ")


def abridged(name: str, length: int) -> str:
    """Shorten a name in its middle: long names often differ only at their ends."""
    half = length // 2
    return name if len(name) <= length else f"{name[:half]}…{name[-half:]}"


def visible_spaces(text: str) -> str:
    """Escape the spaces that a browser would not show."""
    return _COLLAPSED_SPACE.sub(r"\\x20", text)


def key_name(key: bytes) -> str:
    return abridged(visible_spaces(printable(key)), _KEY_LENGTH)
