"""A script that runs until it is killed."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from redis.exceptions import ResponseError

from tests.server.running import RunningServer
from tests.support.waiting import until

SPIN = "while true do end"


@contextmanager
def spinning(running: RunningServer, first: str = "") -> Iterator[None]:
    """The script does ``first``, and runs throughout the block."""
    caller = running.connect()
    caller.send("EVAL", f"{first} {SPIN}", 0)
    run = until(lambda: running.server.scripting.running)
    try:
        until(lambda: run.wrote or not first)
        yield
    finally:
        run.killed = True
    with pytest.raises(ResponseError, match="killed"):
        caller.read()
    caller.call("PING")


def pass_time(running: RunningServer, ms: int) -> None:
    """Move the server's clocks ahead."""
    clock = running.server.clock
    ns, wall_ns = clock.ns, clock.wall_ns
    clock.ns = lambda: ns() + ms * 10**6
    clock.wall_ns = lambda: wall_ns() + ms * 10**6
