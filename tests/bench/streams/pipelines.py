"""Pipelines of 1,000 XADDs: their rate, and the latency of another client's XADDs."""

from __future__ import annotations

import multiprocessing
import os
import socket
import time
from collections.abc import Iterator
from concurrent.futures import Executor, ProcessPoolExecutor
from itertools import product
from statistics import median, quantiles
from typing import NamedTuple

from tests.bench.harness.peers import circumstances, peers
from tests.bench.harness.process import wait_until_quiet
from tests.bench.harness.requests import packed
from tests.bench.harness.rounds import FELIXRESP, peer_sides, ratio, running
from tests.support.server_process import HOST, ServerProcess
from tests.support.wire import REPLY_TIMEOUT_S, Wire

_DEPTH = 1000
_SIZES = (10, 100)
_PAUSE_S = 0.001  # Between the other client's XADDs.


class Round(NamedTuple):
    alone: float  # XADDs a second.
    beside: float  # The same beside the other client.
    p50_ms: float  # Of the other client.
    p99_ms: float


def measure(rounds: int, seconds: float) -> Iterator[str]:
    yield f"{circumstances()}; felixresp / peer, and their ratio:"
    yield ""
    yield "| disk | bytes | peer | XADDs/s | beside another | its p50 ms | its p99 ms |"
    yield "|---" * 7 + "|"
    sides = [FELIXRESP, *peer_sides()]
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
        for disk, size in product(("local", "slow"), _SIZES):
            with running(sides, slow_disk=disk == "slow") as servers:
                turns = [
                    [_round(pool, server, size, seconds) for server in servers]
                    for _ in range(rounds + 1)
                ]
            ours, *others = zip(*turns[1:], strict=True)  # The first is a warm-up.
            for peer, theirs in zip(peers(), others, strict=True):
                cells = map(
                    _cell,
                    zip(*ours, strict=True),
                    zip(*theirs, strict=True),
                    strict=False,
                )
                yield f"| {disk} | {size} | {peer.name} | {' | '.join(cells)} |"


def _cell(ours: tuple[float, ...], theirs: tuple[float, ...]) -> str:
    digits = 0 if median(ours) > 1000 else 1
    both = f"{median(ours):.{digits}f} / {median(theirs):.{digits}f}"
    return f"{both}, {ratio(ours, theirs)}"


def _round(pool: Executor, server: ServerProcess, size: int, seconds: float) -> Round:
    alone = flood(server.port, size, seconds)
    flooding = pool.submit(flood, server.port, size, seconds)
    took_ms = []
    with Wire(server.port) as wire:
        while not flooding.done():
            time.sleep(_PAUSE_S)
            began = time.perf_counter()
            wire.call("XADD", "other", "*", "f", "v")
            took_ms.append((time.perf_counter() - began) * 1000)
    wait_until_quiet(server, looks=1)  # A checkpoint must not fall into another's run.
    os.sync()
    return Round(
        alone, flooding.result(), median(took_ms), quantiles(took_ms, n=100)[98]
    )


def flood(port: int, size: int, seconds: float) -> float:
    """Send each pipeline after the replies to the last; return XADDs a second."""
    pipeline = packed("XADD", "jobs", "*", "f", "x" * size) * _DEPTH
    with socket.create_connection((HOST, port), REPLY_TIMEOUT_S) as client:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        began, sent = time.perf_counter(), 0
        while (took_s := time.perf_counter() - began) < seconds:
            client.sendall(pipeline)
            sent += _DEPTH
            lines = 2 * _DEPTH  # Each ID follows its length.
            while lines:
                if not (data := client.recv(65536)):
                    raise ConnectionResetError
                lines -= data.count(b"\n")
    return sent / took_s
