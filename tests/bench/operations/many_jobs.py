"""What it costs to count and change very many jobs with ``felixresp jobs``.

The queue has 8 partitions and 4 tasks. Each hundred jobs have a reason of their own.
"""

from __future__ import annotations

import random
import subprocess
import tempfile
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from felixresp import build_info
from felixresp.client.partitions import partition_keys
from tests.bench.harness.process import wait_until_quiet
from tests.bench.harness.waits import longest_wait_ms
from tests.support.server_process import FELIXRESP, ServerProcess
from tests.support.wire import Wire, entry_ids

_KEYS = partition_keys("shop", 8)
_DAY_MS, _AT_ONCE, _PER_REASON = 86_400_000, 1000, 100
FLAGS = (
    "--group-max-in-flight=2000000",
    "--group-max-acked-ahead-ranges=2000000",
    "--group-max-dead-letters=2000000",
    f"--group-max-visibility-ms={_DAY_MS}",
)
_LINES = (
    "summary shop",
    "summary shop --state scheduled",
    "run shop --state scheduled --task task0 --yes",
    "cancel shop --state scheduled --task task1 --yes",
    "dead-letter shop --state scheduled --task task2 --yes",
    "cancel shop --task task0 --yes",
    "dead-letter shop --task task1 --yes",
    "run shop --task task2 --yes",
    "cancel shop --all --yes",
)


def measure(jobs: int) -> Iterator[str]:
    with (
        tempfile.TemporaryDirectory() as name,
        ServerProcess.start(Path(name), *FLAGS) as server,
    ):
        yield from measure_on(server, jobs)


def measure_on(server: ServerProcess, jobs: int) -> Iterator[str]:
    """Lines to print, as they become known."""
    yield f"{build_info.NAME}, {jobs:,} retrying jobs, a tenth as many scheduled:"
    yield ""
    yield "| felixresp jobs | says | s | server's CPU s | longest wait for a PING ms |"
    yield "|---|---|---|---|---|"
    with Wire(server.port) as wire:
        for key in _KEYS:
            _fill(wire, key, jobs // len(_KEYS))
    wait_until_quiet(server)
    for line in _LINES:
        said: list[str] = []
        cpu_s, began = server.cpu_s, time.monotonic()
        wait_ms = longest_wait_ms(server.port, partial(_run, line, server.url, said))
        times = f"{time.monotonic() - began:.1f} | {server.cpu_s - cpu_s:.1f}"
        yield f"| {line} | {said[0]} | {times} | {wait_ms:.0f} |"


def _run(line: str, url: str, said: list[str]) -> None:
    command = *FELIXRESP, "jobs", *line.split(), url
    ended = subprocess.run(command, capture_output=True, text=True, check=False)
    said += (ended.stdout + ended.stderr).splitlines()


def _fill(wire: Wire, key: str, count: int) -> None:
    def add(numbers: range, *more: str) -> None:
        fields = (
            ("task", f"task{n % 4}", "id", f"{n:032x}", "args", f'["user-{n}"]', *more)
            for n in numbers
        )
        wire.call_many([("XADD", key, "*", *each) for each in fields])

    wire.call("XGROUP", "CREATE", key, "workers", "0", "MKSTREAM")
    wire.call("XCFGSET", key, "DUE-FIELD", "run_after")
    for first in range(0, count, _AT_ONCE):
        size = min(_AT_ONCE, count - first)
        add(range(first, first + size))
        add(
            range(count + first, count + first + size // 10), "run_after", f"+{_DAY_MS}"
        )
        new = "COUNT", size, "STREAMS", key, ">"
        ids = entry_ids(wire.call("XREADGROUP", "GROUP", "workers", "w", *new))
        for at in range(0, size, _PER_REASON):
            some, reason = ids[at : at + _PER_REASON], f"KeyError: 'order {first + at}'"
            why = "DELAY", _DAY_MS - random.randrange(_DAY_MS // 2), "REASON", reason
            wire.call("XNACK", key, "workers", "FAIL", "IDS", len(some), *some, *why)
