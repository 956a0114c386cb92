"""Convert between the tools' bytes and the text that round trips work with."""

from __future__ import annotations

from typing import Any


class OwnText(str):
    """Marks a search text that a tool has chosen, not a user. The dashboard allows such
    a search even with --hide-arguments."""

    __slots__ = ()


def as_text(reply: Any) -> Any:
    """Decode all strings, also in nested lists. as_bytes() restores any bytes."""
    if isinstance(reply, list):
        return list(map(as_text, reply))
    return (
        reply.decode("utf-8", "surrogateescape") if isinstance(reply, bytes) else reply
    )


def as_bytes(words: Any) -> Any:
    if isinstance(words, list | tuple):
        return list(map(as_bytes, words))
    if not isinstance(words, str):
        return words
    try:
        return words.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError:  # JSON can hold any surrogate.
        return words.encode("utf-8", "backslashreplace")


def parse_info(reply: bytes) -> dict[str, str]:
    lines = reply.decode("utf-8", "replace").splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)
