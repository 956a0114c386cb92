"""argparse types for the arguments that choose a server, a store, a queue or a filter.

An unset shell variable gives an empty argument. Taken as no argument, it would widen
the selection or choose another server.
"""

from __future__ import annotations

import os
from argparse import ArgumentTypeError

_EMPTY = "it is empty; is a variable not set?"


def non_blank(text: str) -> str:
    if not text.strip():
        raise ArgumentTypeError(_EMPTY)
    return text


def non_empty_bytes(text: str) -> bytes:
    """Return a name as the server stores it. A name may consist of spaces."""
    if not text:
        raise ArgumentTypeError(_EMPTY)
    return os.fsencode(text)
