"""What ``bind`` says, as Redis reads it."""

from __future__ import annotations

import socket
from collections.abc import Sequence

_ALL = {"*": "0.0.0.0", "::*": "::"}


def hosts(text: str) -> Sequence[str] | None:
    """The addresses to listen on; None is all of them. One with a minus before it may
    be missing on this machine."""
    words = text.split()
    named = [_ALL.get(word.lstrip("-"), word.lstrip("-")) for word in words]
    pairs = zip(words, named, strict=True)
    there = [host for word, host in pairs if word[0] != "-" or _is_here(host)]
    return there or named or None  # With none of them, the first one's error is told.


def _is_here(host: str) -> bool:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        with socket.socket(family) as trial:
            trial.bind((host, 0))
    except OSError:
        return False
    return True
