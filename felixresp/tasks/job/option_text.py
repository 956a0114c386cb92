"""The text that stands for a value of ``key=`` or ``unique=``."""

from __future__ import annotations

import re

_ADDRESS = re.compile(r" at 0x[0-9a-fA-F]+>")  # As in Python's default repr.


def option_text(option: str, value: object) -> str:
    """Return a job's key or unique value. False means none, as for a schedule."""
    return "" if value is False else checked_text(option, value)


def checked_text(option: str, value: object) -> str:
    """Return ``str(value)``, or raise ValueError if that is hardly what was meant.

    Any string passes, so a stored key such as ``"True"`` can still be named.
    """
    text = str(value)
    if not isinstance(value, str) and (problem := _problem_of(value, text)):
        kind = type(value).__name__
        msg = f"{option} is of type {kind}, whose text {problem}: pass a string"
        raise ValueError(msg)
    return text


def _problem_of(value: object, text: str) -> str:
    if text in ("True", "False"):
        return "is the same for every job"
    if isinstance(value, bytes | bytearray):
        return "includes the b and the quotes"
    if _ADDRESS.search(text):
        return "has its address in memory, which other objects reuse"
    return ""
