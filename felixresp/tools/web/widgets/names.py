"""Show names so that similar ones can be told apart."""

from __future__ import annotations

from felixresp.text.escaping import printable, visible_spaces

_KEY_LENGTH = 48


def abridged(name: str, length: int) -> str:
    """Shorten a name in its middle: long names often differ only at their ends."""
    half = length // 2
    return name if len(name) <= length else f"{name[:half]}…{name[-half:]}"


def key_name(key: bytes) -> str:
    return abridged(visible_spaces(printable(key)), _KEY_LENGTH)
