"""How fast workers get through a backlog that is not in memory, beside the peers.

All servers have the same entries, and are started anew before each round: felixresp
then has nothing of the entries in memory, a peer always has all of them.
"""

from __future__ import annotations

import os
import statistics
import tempfile
from collections.abc import Iterator
from pathlib import Path

from tests.bench.harness.load import Shape, build, run
from tests.bench.harness.peers import peers
from tests.bench.harness.process import wait_until_quiet
from tests.bench.harness.rounds import best_peer, ratio
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire

KEY = "backlog"


def compare(entries: int, rounds: int, consumers: int, count: int) -> Iterator[str]:
    """Lines to print, one as soon as each run has ended."""
    shape = Shape("drain", consumers=consumers, count=count, messages=entries)
    yield f"{shape}"
    rates: dict[str, list[float]] = {peer.name: [] for peer in peers()}
    rates["felixresp"] = []
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        program = build()
        for server in rates:
            (directory / server).mkdir()
            with _start(server, directory) as started:
                filled = Shape("xadd", producers=4, pipeline=500, messages=entries)
                run(program, started.port, KEY, filled)
                started.terminate()
        for number in range(1, rounds + 1):
            for server, found in rates.items():
                rate, cpu_us = _drain(program, server, directory, shape)
                found.append(rate)
                yield (
                    f"round {number}  {server:<12} {rate:>8.0f} entries/s"
                    f"  {cpu_us:.1f} us of CPU an entry"
                )
    *others, ours = rates.values()
    peer, theirs = best_peer(others, lambda rates: -statistics.median(rates))
    yield f"felixresp to {peer}, the faster peer: {ratio(ours, theirs)}"


def _start(server: str, directory: Path) -> ServerProcess:
    for peer in peers():
        if peer.name == server:
            return peer.start(directory / server)
    return ServerProcess.start(directory / server, "--durability=always")


def _drain(
    program: Path, server: str, directory: Path, shape: Shape
) -> tuple[float, float]:
    """Entries a second, and microseconds of the server's CPU for each."""
    with _start(server, directory) as started, Wire(started.port) as wire:
        wire.call("XGROUP", "CREATE", KEY, "g", "0")
        wait_until_quiet(started, 1)
        os.sync()  # what was written before is not to slow the disk down now
        before_s = started.cpu_s
        measured = run(program, started.port, KEY, shape)
        cpu_us = (started.cpu_s - before_s) / shape.messages * 1e6
        wire.call("XGROUP", "DESTROY", KEY, "g")
        started.terminate()
    return measured.rate, cpu_us
