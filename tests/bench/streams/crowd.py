"""The loop with many workers beside that with few, where all stay connected.

The two loads are stopped and continued in turns. A turn is so short that the machine's
speed hardly changes within a round.
"""

from __future__ import annotations

import signal
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

from redis import Redis

from tests.bench.harness.load import Shape, build, command
from tests.bench.harness.peers import peers
from tests.support.server_process import ServerProcess
from tests.support.waiting import until
from tests.support.wire import Wire

_KEY = "bench"
_WARMING_S = 0.02
_TURN_S = 0.15


def measure(
    workers: int, beside: int, rounds: int, *, redis: bool = False
) -> Iterator[str]:
    """The sums have what is rare, such as checkpoints; the median has not."""
    start = peers()[0].start if redis else ServerProcess.start
    with tempfile.TemporaryDirectory() as name, ExitStack() as stack:
        program = build()
        servers = [stack.enter_context(start(Path(name, each))) for each in "ab"]
        turns = [
            _open(stack, program, server, count)
            for server, count in zip(servers, (beside, workers), strict=True)
        ]
        rates = [[turn() for turn in turns] for _ in range(rounds)]
        shares = [_entries_a_poll(server) for server in servers]
    few, many = map(statistics.mean, zip(*rates, strict=True))
    median = statistics.median(of_few / of_many for of_few, of_many in rates)
    for count, rate, share in zip((beside, workers), (few, many), shares, strict=True):
        yield f"{count} workers: {rate:.0f} messages a second, {share:.2f} a poll"
    yield f"times as slow: {few / many:.3f} in all, {median:.3f} in the median round"


def _entries_a_poll(server: ServerProcess) -> float:
    """Each poll that got some is followed by one XACK."""
    with Redis(port=server.port) as client:
        calls = client.info("commandstats")
    return calls["cmdstat_xadd"]["calls"] / calls["cmdstat_xack"]["calls"]


def _open(
    stack: ExitStack, program: Path, server: ServerProcess, workers: int
) -> Callable[[], float]:
    """Its load stands still; the call gives it a turn, and has its rate."""
    wire = stack.enter_context(Wire(server.port))
    wire.call("XGROUP", "CREATE", _KEY, "g", "$", "MKSTREAM")
    shape = Shape(consumers=workers, messages=10**12)
    words = command(program, server.port, _KEY, shape)
    load = stack.enter_context(subprocess.Popen(words))
    stack.callback(load.kill)

    def added() -> int:
        return wire.call("XLEN", _KEY)

    def turn() -> float:
        load.send_signal(signal.SIGCONT)
        time.sleep(_WARMING_S)
        before, began_s = added(), time.monotonic()
        time.sleep(_TURN_S)
        until(lambda: added() > before)
        rate = (added() - before) / (time.monotonic() - began_s)
        load.send_signal(signal.SIGSTOP)
        return rate

    until(lambda: added() > 2 * workers)
    load.send_signal(signal.SIGSTOP)
    return turn
