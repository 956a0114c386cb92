"""Celery on felixresp:// beside Celery on Redis, in each pool.

A round fills the queue, starts the worker, and times the backlog. Celery is that of
this environment.
"""

from __future__ import annotations

import os
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from statistics import median
from typing import NamedTuple

from tests.bench.harness.peers import circumstances
from tests.bench.harness.rounds import FELIXRESP, peer_sides, ratio, running
from tests.bench.tasks.compare import enqueue, program, stamps_of

POOLS = {"prefork": 2, "threads": 8, "gevent": 8}  # With their concurrency.
_OURS = "felixresp://"
_BROKERS = _OURS, "Redis", "Redis, late acks"


class Round(NamedTuple):
    tasks_per_s: float
    tasks_per_cpu_s: float  # Of the worker's main process and the server.
    enqueued_per_s: float


def measure(pools: Sequence[str], rounds: int, jobs: int) -> Iterator[str]:
    yield f"{circumstances()}, {rounds} rounds:"
    yield ""
    yield "| pool | broker | tasks/s | ratio | a CPU s | ratio | enqueues/s | ratio |"
    yield "|---|---|---|---|---|---|---|---|"
    for pool in pools:
        found = [{b: _round(b, pool, jobs) for b in _BROKERS} for _ in range(rounds)]
        for broker in _BROKERS:
            cells = [pool, broker]
            for field in range(len(Round._fields)):
                ours, its = ([r[b][field] for r in found] for b in (_OURS, broker))
                cells += [f"{median(its):.0f}", ratio(ours, its)]
            yield f"| {' | '.join(cells)} |"


def _round(broker: str, pool: str, jobs: int) -> Round:
    side = FELIXRESP if broker == _OURS else peer_sides()[0]
    flags = f"worker --pool={pool} --concurrency={POOLS[pool]} --without-mingle".split()
    with running([side]) as (server,), tempfile.NamedTemporaryFile() as file:
        url = server.url.replace("redis://", _OURS) if broker == _OURS else server.url
        variables = {"BENCH_URL": url, "BENCH_STARTS": file.name}
        variables["BENCH_LATE_ACKS"] = "yes" if "late" in broker else ""
        with program(
            [sys.executable, "celery_app.py"], variables, talks=True
        ) as sender:
            began_ns = enqueue(sender, jobs)
            enqueued_per_s = jobs / (time.monotonic_ns() - began_ns) * 1e9
        command = [sys.executable, "-m", "celery", "-A", "celery_app", *flags]
        with program(command, variables) as worker:
            before = stamps_of(Path(file.name), jobs // 10)
            cpu_s = -_cpu_s(worker.pid) - server.cpu_s
            stamps = sorted(stamps_of(Path(file.name), jobs))[len(before) - 1 :]
            cpu_s += _cpu_s(worker.pid) + server.cpu_s
    count, wall_s = len(stamps) - 1, (stamps[-1] - stamps[0]) / 1e9
    return Round(count / wall_s, count / cpu_s, enqueued_per_s)


def _cpu_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
