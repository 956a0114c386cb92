"""Guards running servers that the user has named: the cases erase all their data."""

from __future__ import annotations

import argparse
import re
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress

from .player import Player
from .servers import Target
from .wire import Connection, ConnectionClosed, NoReply


class NotEmpty(Exception):
    """A server has data, or does not say whether it has."""


def add_flush_option(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--flush",
        action="store_true",
        help="accept a running server that has data, and erase all its databases",
    )


@contextmanager
def erasing(targets: Sequence[Target], *, flush: bool) -> Iterator[None]:
    """Leave the servers empty. Without ``flush``, raises NotEmpty unless all are."""
    for target in targets:
        if not flush and (reason := _reason_to_refuse(target)):
            message = (
                f"{target.host}:{target.port} {reason}, and this command erases all its"
                " databases and functions: name an empty server, or add --flush"
            )
            raise NotEmpty(message)
    with ExitStack() as stack:
        for target in targets:
            stack.callback(_erase, target)
        yield


def _reason_to_refuse(target: Target) -> str:
    with Connection(target.host, target.port) as connection:
        keyspace = connection.call(b"INFO", b"keyspace")
        libraries = connection.call(b"FUNCTION", b"LIST")
    text = keyspace.text.decode(errors="replace")
    if keyspace.is_error:
        return f"does not say whether it has keys ({text!r})"
    if databases := re.findall(r"^db(\d+):keys=[1-9]", text, re.MULTILINE):
        return f"has keys in database {', '.join(databases)}"
    return "has functions" if libraries.parts else ""


def _erase(target: Target) -> None:
    with (
        suppress(OSError, ConnectionClosed, NoReply),  # The run has reported that.
        closing(Player(target.host, target.port, 2)) as player,
    ):
        player.clear()
