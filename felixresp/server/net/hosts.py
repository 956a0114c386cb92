"""Parse the ``bind`` setting as Redis does."""

from __future__ import annotations

import socket
from collections.abc import Sequence

_WILDCARDS = {"*": "0.0.0.0", "::*": "::"}


def hosts(text: str) -> Sequence[str] | None:
    """The addresses to listen on; None means all. An address with a leading minus is
    optional, and skipped if this machine does not have it."""
    items = text.split()
    named = [_WILDCARDS.get(item.lstrip("-"), item.lstrip("-")) for item in items]
    pairs = zip(items, named, strict=True)
    usable = [host for item, host in pairs if item[0] != "-" or _is_bindable(host)]
    # If none is usable, binding reports the first error.
    return usable or named or None


def _is_bindable(host: str) -> bool:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        with socket.socket(family) as probe:
            probe.bind((host, 0))
    except OSError:
        return False
    return True


def own_address(bind: str) -> str:
    """An address at which this machine reaches a server that listens on ``bind``."""
    first = (hosts(bind) or ["0.0.0.0"])[0]
    return {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(first, first)
