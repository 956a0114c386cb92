"""felixresp's tasks beside Celery, RQ, Dramatiq and taskiq on Redis.

Each runs its own worker command, with default settings but for the number of processes.
A round fills the queue, starts the worker, and times the backlog. Then it enqueues
single jobs for the idle worker.
"""

from __future__ import annotations

import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from tests.bench.frameworks.jobs import FRAMEWORKS, python_with
from tests.bench.harness.peers import circumstances
from tests.bench.harness.rounds import FELIXRESP, peer_sides, ratio, running
from tests.bench.tasks import coroutines
from tests.support.server_process import environment

OURS = "felixresp"
PACKAGES = {
    "celery": FRAMEWORKS["celery"],
    "rq": FRAMEWORKS["rq"],
    "dramatiq": ("dramatiq==2.2.1", "redis==8.2.1"),
    "taskiq": ("taskiq==0.13.0", "taskiq-redis==1.2.4"),
}
_WORKERS = {
    OURS: "felixresp worker felixresp_app:app --processes {processes}",
    "celery": "celery -A celery_app worker --concurrency {processes}",
    "rq": "rq.cli worker-pool --url {url} --num-workers {processes}",
    "dramatiq": "dramatiq dramatiq_app --processes {processes}",
    "taskiq": "taskiq worker taskiq_app:broker --workers {processes}",
}
_SHARE = {"rq": 0.1}  # Of the jobs: RQ forks for each.
_HERE = Path(__file__).parent
_STAMP_BYTES = 21
_LIMIT_S = 120


@dataclass(frozen=True, slots=True)
class Size:
    processes: int
    rounds: int
    jobs: int
    singles: int


@dataclass(frozen=True, slots=True)
class Round:
    enqueued_per_s: float
    jobs_per_s: float
    start_ms: float  # The median, from the call of enqueue.


def measure(names: Sequence[str], venvs: Path, size: Size) -> Iterator[str]:
    pythons = {OURS: sys.executable}
    pythons |= {n: python_with(venvs.resolve() / n, PACKAGES[n]) for n in names}
    rounds = [
        {name: _round(name, python, size) for name, python in pythons.items()}
        for _ in range(size.rounds)
    ]
    yield f"{circumstances()}, {size.processes} processes, {size.rounds} rounds:"
    yield ""
    yield "| framework | jobs/s | ratio | ms to start | ratio | enqueues/s | ratio |"
    yield "|---|---|---|---|---|---|---|"
    for name in pythons:
        cells = [name]
        for field in ("jobs_per_s", "start_ms", "enqueued_per_s"):
            ours, its = ([getattr(r[n], field) for r in rounds] for n in (OURS, name))
            is_time = field == "start_ms"
            cells.append(f"{median(its):.{2 * is_time}f}")
            cells.append(ratio(its, ours) if is_time else ratio(ours, its))
        yield f"| {' | '.join(cells)} |"
    yield ""
    yield from coroutines.measure(size.rounds, size.jobs)


def _round(name: str, python: str, size: Size) -> Round:
    side = FELIXRESP if name == OURS else peer_sides()[0]
    jobs = max(int(size.jobs * _SHARE.get(name, 1)), 10)
    with running([side]) as (server,), tempfile.NamedTemporaryFile() as file:
        starts = Path(file.name)
        variables = {"BENCH_URL": server.url, "BENCH_STARTS": file.name}
        command = _WORKERS[name].format(processes=size.processes, url=server.url)
        with program([python, f"{name}_app.py"], variables, talks=True) as producer:
            began_ns = enqueue(producer, jobs)
            enqueued_per_s = jobs / (time.monotonic_ns() - began_ns) * 1e9
            with program([python, "-m", *command.split()], variables):
                # While the first third runs, the other processes start.
                stamps = sorted(stamps_of(starts, jobs))[jobs // 3 :]
                waits = []
                for count in range(jobs + 1, jobs + size.singles + 1):
                    time.sleep(random.uniform(0.01, 0.03))
                    began_ns = enqueue(producer, 1)
                    waits.append(stamps_of(starts, count)[-1] - began_ns)
    jobs_per_s = (len(stamps) - 1) / (stamps[-1] - stamps[0]) * 1e9
    return Round(enqueued_per_s, jobs_per_s, median(waits) / 1e6)


@contextmanager
def program(
    command: list[str], variables: dict[str, str], *, talks: bool = False
) -> Iterator[subprocess.Popen[str]]:
    pipe = subprocess.PIPE if talks else subprocess.DEVNULL
    paths = os.pathsep.join([str(_HERE), str(_HERE.parents[2])])
    with subprocess.Popen(
        command,
        cwd=_HERE,
        env=environment() | variables | {"PYTHONPATH": paths},
        stdin=pipe,
        stdout=pipe,
        stderr=None if talks else pipe,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            yield process
        finally:
            os.killpg(process.pid, signal.SIGKILL)


def enqueue(producer: subprocess.Popen[str], count: int) -> int:
    print(count, file=producer.stdin, flush=True)
    return int(producer.stdout.readline())


def stamps_of(starts: Path, count: int) -> list[int]:
    """When each job started. Waits until that many have."""
    deadline = time.monotonic() + _LIMIT_S
    while True:
        time.sleep(0.01)
        if starts.stat().st_size >= count * _STAMP_BYTES:
            return [int(line) for line in starts.read_text().split()]
        assert time.monotonic() < deadline, "a job did not run"
