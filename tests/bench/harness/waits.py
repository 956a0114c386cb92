"""The longest time for which a server keeps a light client waiting."""

from __future__ import annotations

import multiprocessing
import time
from collections.abc import Callable
from multiprocessing.connection import Connection

from tests.support.wire import Wire

BETWEEN_PINGS_S = 0.001


def longest_wait_ms(port: int, disturb: Callable[[], object]) -> float:
    """The pings come from a process of their own, so only the server holds them up."""
    own, other = multiprocessing.Pipe()
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload([__name__])
    pinging = context.Process(target=_ping, args=(port, other), daemon=True)
    pinging.start()
    own.recv()  # It says that it has begun.
    disturb()
    own.send(None)
    longest: float = own.recv()
    pinging.join()
    return longest * 1000


def _ping(port: int, asked: Connection) -> None:
    """Until something comes; then sends the longest wait, in seconds."""
    longest = 0.0
    with Wire(port) as wire:
        wire.call("PING")
        asked.send(None)
        while not asked.poll(BETWEEN_PINGS_S):
            began = time.perf_counter()
            wire.call("PING")
            longest = max(longest, time.perf_counter() - began)
    asked.send(longest)
