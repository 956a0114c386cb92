"""How long ``felixresp copy`` takes from Redis. Clients wait for the last copy.

Before the last copy, the data grows by a hundredth.
"""

from __future__ import annotations

import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

from felixresp.tools.queries.connection import Client, Request, checked
from tests.bench.harness.peers import circumstances, peers
from tests.support.fork_server import FELIXRESP
from tests.support.server_process import ServerProcess

_Writes = Callable[[int], Iterator[Request]]
_BATCH = 1000
_QUEUES = 10
_DATA = "x" * 100
_COPY_TIMEOUT_S = 3600


def _entry(number: int) -> Iterator[Request]:
    key = f"q{number % _QUEUES}:jobs"
    yield "XADD", key, "*", "data", _DATA
    if number < _QUEUES:
        yield "XGROUP", "CREATE", key, "workers", 0
        yield "XREADGROUP", "GROUP", "workers", "alice", "STREAMS", key, ">"


def _string(number: int) -> Iterator[Request]:
    yield "SET", f"q{number % _QUEUES}:{number}", _DATA, "EX", 86_400


def _job(number: int) -> Iterator[Request]:
    """A completed job, as BullMQ keeps it: a hash, and a member of a sorted set."""
    queue, time_ms = f"q{number % _QUEUES}", 1_800_000_000_000 + number
    added = "name", "mail", "data", _DATA, "opts", "{}", "delay", 0, "priority", 0
    times = "timestamp", time_ms, "processedOn", time_ms, "finishedOn", time_ms
    yield "HSET", f"{queue}:{number}", *added, *times, "atm", 1, "returnvalue", "null"
    yield "ZADD", f"{queue}:completed", time_ms, number


_ROWS = (
    (1_000_000, f"entries in {_QUEUES} streams", _entry),
    (1_000_000, "strings", _string),
    (200_000, "BullMQ-like jobs", _job),
    (20_000, "BullMQ-like jobs", _job),
)


def measure(scale: float) -> Iterator[str]:
    """Lines to print, as they become known."""
    yield f"{circumstances()}:"
    yield "| data | first copy | last copy | last copy of a tenth, with `--match` |"
    yield "|---|---|---|---|"
    for size, name, writes in _ROWS:
        count = round(size * scale)
        times = " | ".join(f"{took_s:.1f} s" for took_s in _copies(writes, count))
        yield f"| {count:,} {name} | {times} |"


def _copies(writes: _Writes, count: int) -> Iterator[float]:
    with (
        tempfile.TemporaryDirectory() as name,
        ServerProcess.start_redis(
            Path(name), "--appendonly", "no", program=peers()[0].program
        ) as source,
        ServerProcess.start(Path(name, "new"), "--group-mode", "redis") as target,
        closing(Client(source.url)) as client,
    ):
        notes = f"--notes={name}/notes"
        command = *FELIXRESP, "copy", source.url, target.url, notes
        more = count // 100
        _write(client, writes, range(count))
        yield _run_s(*command)
        _write(client, writes, range(count, count + more))
        yield _run_s(*command)
        _write(client, writes, range(count + more, count + 2 * more))
        yield _run_s(*command, "--match", "q0:*")


def _write(client: Client, writes: _Writes, numbers: range) -> None:
    for start in range(0, len(numbers), _BATCH):
        batch = numbers[start : start + _BATCH]
        checked(client.ask_all(each for number in batch for each in writes(number)))


def _run_s(*command: str) -> float:
    began_s = time.monotonic()
    subprocess.run(command, check=True, capture_output=True, timeout=_COPY_TIMEOUT_S)
    return time.monotonic() - began_s
