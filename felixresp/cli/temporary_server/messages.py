"""What a temporary server and its parent tell each other: one line each way."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import NamedTuple

READY = "temporary server ready at "  # The server's URL follows.


class State(NamedTuple):
    """What a restart keeps, although the data directory does not hold it."""

    settings: Mapping[str, str] = {}  # As CONFIG GET has them.
    users: Sequence[str] = ()  # The lines of ACL LIST.
    clock_ahead_ms: int = 0


def encode_start(flags: Sequence[str], state: State) -> str:
    """The line for the server's stdin, where ``ps`` shows no password."""
    return json.dumps([flags, state]) + "\n"


def decode_start(line: str) -> tuple[list[str], State]:
    flags, state = json.loads(line)
    return flags, State(*state)
