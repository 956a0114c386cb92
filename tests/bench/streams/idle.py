"""What a server uses while nobody wants anything: readers wait, entries are delayed."""

from __future__ import annotations

import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

from tests.bench.harness.process import wait_until_quiet
from tests.bench.harness.requests import call_all
from tests.bench.streams.scaling import block
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire

_HOUR_MS = 3_600_000
_CHECKPOINT_S = 35.0  # checkpoint-seconds, and what it takes


def measure(
    readers: int, groups: int, seconds: float, wait_s: float = _CHECKPOINT_S
) -> Iterator[str]:
    """Lines to print."""
    with tempfile.TemporaryDirectory() as name, ExitStack() as stack:
        server = stack.enter_context(ServerProcess.start(Path(name)))
        with Wire(server.port) as wire:
            _delay(wire, groups)
        for reader in block(server.port, readers):
            stack.enter_context(reader)
        yield f"{readers} blocked readers, {groups} groups with a delayed entry"
        yield f"just now: {_use(server, seconds)}"
        wait_until_quiet(server)
        time.sleep(wait_s)
        yield f"after the last checkpoint: {_use(server, seconds)}"


def _use(server: ServerProcess, seconds: float) -> str:
    before_s = server.cpu_s
    time.sleep(seconds)
    return f"{(server.cpu_s - before_s) / seconds:.2%} of a core"


def _delay(wire: Wire, groups: int) -> None:
    """One entry each, given back for an hour."""
    keys = [f"jobs-{number}" for number in range(groups)]
    call_all(wire, [("XGROUP", "CREATE", key, "g", "0", "MKSTREAM") for key in keys])
    call_all(wire, [("XADD", key, "1-1", "f", "v") for key in keys])
    poll = "XREADGROUP", "GROUP", "g", "c", "STREAMS"
    call_all(wire, [(*poll, key, ">") for key in keys])
    nack = ("FAIL", "IDS", 1, "1-1", "DELAY", _HOUR_MS)
    call_all(wire, [("XNACK", key, "g", *nack) for key in keys])
