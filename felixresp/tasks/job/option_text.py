"""The text that stands for a value of ``key=``, ``unique=`` or ``once=``."""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import date
from enum import Enum
from numbers import Number
from pathlib import PurePath
from uuid import UUID

# The text of these types tells their values apart. That of a database row may not.
_ACCEPTED = str, Number, UUID, date, Enum, PurePath
_ADDRESS = re.compile(r" at 0x[0-9a-fA-F]+>")  # As in Python's default repr.


def option_text(option: str, value: object) -> str:
    """Return the text for an option of ``using``. False means none."""
    return "" if value is False else checked_text(option, value)


def checked_text(option: str, value: object) -> str:
    """Return ``str(value)``, or raise ValueError if other values may have that text.

    Any string passes, so a stored key such as ``"True"`` can still be named.
    """
    if problem := _problem_of(value):
        as_text = "value.decode()" if isinstance(value, bytes) else "str(value)"
        msg = (
            f"{option} {problem}: pass an ID or {as_text}; in a workflow, do so before"
            " its workers are upgraded"
        )
        raise ValueError(msg)
    return str(value)


def _problem_of(value: object) -> str:
    if isinstance(value, tuple):
        return next(_problems_in(value), "")
    if isinstance(value, bool) or value is None:
        return f"is {value}, which is the same for every job"
    if not isinstance(value, _ACCEPTED):
        return f"is {_unaccepted(value)}"
    return ""


def _problems_in(members: tuple[object, ...]) -> Iterator[str]:
    for member in members:
        if isinstance(member, tuple):
            yield from _problems_in(member)
        elif not (member is None or isinstance(member, _ACCEPTED)):
            yield f"has a member {_unaccepted(member)}"
        # A tuple's text has each member's repr, with an enum's value or a date's zone.
        elif isinstance(member, Enum | date) and _ADDRESS.search(repr(member)):
            kind = type(member).__name__
            yield f"has a member of type {kind}, whose text has an address in memory"


def _unaccepted(value: object) -> str:
    return f"of type {type(value).__name__}, whose text may not identify it"
