"""The text that stands for a value of ``key=`` or ``unique=``."""

from __future__ import annotations

import re
from functools import lru_cache

from felixresp.worker.failures import warn

_ADDRESS = re.compile(r" at 0x[0-9a-fA-F]+>")  # As in Python's default repr.


def option_text(option: str, value: object) -> str:
    """Return a job's key or unique value. False means none, as for a schedule."""
    return "" if value is False else text_with_warning(option, value)


def text_with_warning(option: str, value: object) -> str:
    """Return ``str(value)``, and warn if that is hardly what the caller meant.

    The text stays as it is, since waiting jobs and paused keys have it.
    """
    text = str(value)
    if not isinstance(value, str) and (problem := _problem_of(value, text)):
        _warn_once(option, type(value).__name__, problem)
    return text


def _problem_of(value: object, text: str) -> str:
    if text in ("True", "False"):
        return "is the same for every job"
    if isinstance(value, bytes | bytearray):
        return "includes the b and the quotes"
    if _ADDRESS.search(text):
        return "has its address in memory, which other objects reuse"
    return ""


@lru_cache(maxsize=100)
def _warn_once(option: str, type_name: str, problem: str) -> None:
    warn("%s is of type %s, whose text %s: pass a string", option, type_name, problem)
