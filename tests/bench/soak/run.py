"""Memory and disk of both stores, under a churn of all types, tasks and delays."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from statistics import mean

from felixresp.config import MiB
from tests.bench.soak.churn import Churn
from tests.support.postgresql import Postgres, query, store_flags
from tests.support.server_process import ServerProcess

_PERIODS, _SAMPLES = 6, 30  # Samples in each period.
_ROUND_S = 0.25
_TABLES = """
select sum(pg_total_relation_size(oid)) from pg_class
where relkind = 'r' and relnamespace = 'felixresp'::regnamespace
"""


def measure(minutes: float) -> Iterator[str]:
    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        url = stack.enter_context(Postgres()).url
        local, primary, standby = (
            stack.enter_context(ServerProcess.start(home, *flags))
            for flags in ((), store_flags(url), store_flags(url))
        )
        workers = [_start_worker(stack, server.url) for server in (local, primary)]
        gauges = {
            "directory: the server's memory": partial(_memory, local.pid),
            "directory: the worker's memory": partial(_memory, workers[0]),
            "directory: the journal": partial(_disk, home, "journal-*"),
            "directory: the checkpoint": partial(_disk, home, "lmdb/*"),
            "PostgreSQL: the primary's memory": partial(_memory, primary.pid),
            "PostgreSQL: the standby's memory": partial(_memory, standby.pid),
            "PostgreSQL: the worker's memory": partial(_memory, workers[1]),
            "PostgreSQL: the tables": lambda: int(query(url, _TABLES)[0][0]),
        }
        churns = [Churn(server.url) for server in (local, primary)]
        periods = [
            _period(churns, gauges, 60 * minutes / _PERIODS) for _ in range(_PERIODS)
        ]
    commands = f"{churns[0].commands:,} pipelined commands for each store"
    yield f"Mean MiB in each {minutes / _PERIODS:g} minutes, with {commands}:"
    yield ""
    columns = " | ".join(str(number + 1) for number in range(_PERIODS))
    yield f"| | {columns} | last / third |"
    yield "|---" * (_PERIODS + 2) + "|"
    for name in gauges:
        sizes = [period[name] / MiB for period in periods]
        cells = " | ".join(f"{size:.1f}" for size in sizes)
        yield f"| {name} | {cells} | {sizes[-1] / sizes[2]:.2f} |"


def _period(
    churns: list[Churn], gauges: dict[str, Callable[[], int]], seconds: float
) -> dict[str, float]:
    samples: list[dict[str, int]] = []
    began_s = time.monotonic()
    while (passed_s := time.monotonic() - began_s) < seconds or not samples:
        for churn in churns:
            churn.run_round()
        if passed_s >= len(samples) * seconds / _SAMPLES:
            samples.append({name: read() for name, read in gauges.items()})
        time.sleep(max(began_s + passed_s + _ROUND_S - time.monotonic(), 0))
    means = {name: mean(sample[name] for sample in samples) for name in gauges}
    print(*(f"{size / MiB:.1f}" for size in means.values()), file=sys.stderr)
    return means


def _start_worker(stack: ExitStack, url: str) -> int:
    command = sys.executable, "-m", "felixresp", "worker", "tests.bench.soak.app:app"
    worker = subprocess.Popen(
        command, env={**os.environ, "SOAK_URL": url}, stderr=subprocess.DEVNULL
    )
    stack.callback(worker.wait, 60)
    stack.callback(worker.terminate)
    return worker.pid


def _memory(pid: int) -> int:
    """The private memory of a process."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(re.findall(r"RssAnon:\s+(\d+)", status)[0]) * 1024


def _disk(directory: Path, pattern: str) -> int:
    total = 0
    for path in directory.glob(pattern):
        with suppress(FileNotFoundError):  # A segment was recycled.
            total += path.stat().st_blocks * 512
    return total
