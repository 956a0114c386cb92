"""How long clients of a server under load wait, with a backup and without.

The backup is read and not stored: one from another machine takes nothing of the
server's disk. With ``durability none`` no commit waits for that disk either.
"""

from __future__ import annotations

import statistics
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from threading import Event

from tests.bench.harness.load import Shape, build, run
from tests.bench.harness.waits import longest_wait_ms
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire

_LOAD = Shape(producers=4, consumers=2, messages=10_000)
_ASK_AGAIN_S = 0.02


def measure(entries: int, rounds: int) -> Iterator[str]:
    """Lines to print, as they become known."""
    yield f"The longest wait for a PING in ms, {entries:,} entries, {rounds} rounds:"
    yield ""
    yield "| durability | with a backup: median | worst | without: median | worst |"
    yield "|---|---|---|---|---|"
    for durability in ("always", "none"):
        with (
            tempfile.TemporaryDirectory() as name,
            ServerProcess.start(
                Path(name, "data"), "--durability", durability
            ) as server,
        ):
            waits = _waits_ms(build(), server.port, entries, rounds)
        cells = [
            f"{statistics.median(some):.0f} | {max(some):.0f}"
            for some in zip(*waits, strict=True)
        ]
        yield f"| {durability} | {' | '.join(cells)} |"


def _waits_ms(
    program: Path, port: int, entries: int, rounds: int
) -> list[tuple[float, float]]:
    run(program, port, "stored", Shape("xadd", 4, pipeline=500, messages=entries))
    over = Event()

    def load() -> None:
        while not over.is_set():
            run(program, port, "jobs", _LOAD)

    with Wire(port) as wire, ThreadPoolExecutor() as pool:
        wire.call("XGROUP", "CREATE", "jobs", "g", "0", "MKSTREAM")
        wire.call("SAVE")
        loading = pool.submit(load)
        try:
            return [_round(port, wire) for _ in range(rounds)]
        finally:
            over.set()
            loading.result()


def _round(port: int, wire: Wire) -> tuple[float, float]:
    """With a backup, then for as long without."""
    took_s = 0.0

    def read() -> None:
        nonlocal took_s
        began_s = time.monotonic()
        wire.call("BACKUP", "START")
        while (piece := wire.call("BACKUP", "READ")) != b"":
            assert isinstance(piece, bytes | None), piece
            if piece is None:
                time.sleep(_ASK_AGAIN_S)
        took_s = time.monotonic() - began_s

    with_ms = longest_wait_ms(port, read)
    return with_ms, longest_wait_ms(port, partial(time.sleep, took_s))
