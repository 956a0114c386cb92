"""What a temporary server and its parent tell each other: one line each way."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping, Sequence
from typing import NamedTuple
from urllib.parse import quote

READY = "temporary server ready at "  # The server's URL follows.


class State(NamedTuple):
    """What a restart keeps, although the data directory does not hold it."""

    settings: Mapping[str, str] = {}  # As CONFIG GET has them.
    clock_ahead_ms: int = 0


def url_of(address: str, password: str) -> str:
    """The URL of the default user at ``HOST:PORT``. The password may be empty."""
    escaped = quote(os.fsencode(password), safe="")
    return f"redis://default:{escaped}@{address}" if password else f"redis://{address}"


def encode_start(flags: Sequence[str], state: State) -> str:
    """Return the first line for the server's stdin. As arguments, the flags would show
    a password in ``ps``."""
    return json.dumps([flags, state]) + "\n"


def decode_start(line: str) -> tuple[list[str], State]:
    flags, state = json.loads(line)
    return flags, State(*state)
