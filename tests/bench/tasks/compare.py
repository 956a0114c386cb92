"""felixresp's tasks beside Celery, RQ, Dramatiq and taskiq on Redis.

Each runs its own worker command, with default settings but for the number of processes.
A turn fills the queue, starts the worker, and times the middle of the backlog. Then it
times single jobs on the idle worker, and last the producer alone. In a round each
framework has one turn.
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
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import median

from tests.bench.frameworks.jobs import FRAMEWORKS, python_with
from tests.bench.harness.peers import circumstances
from tests.bench.harness.relay import start_relay
from tests.bench.harness.rounds import FELIXRESP, peer_sides, ratio, running
from tests.bench.tasks import coroutines
from tests.support.server_process import ServerProcess, environment
from tests.support.wire import Wire


@dataclass(frozen=True, slots=True)
class Framework:
    worker: str  # What follows ``python -m``.
    trial_jobs: int  # The backlog that finds its rate: a second or two of work.
    packages: Sequence[str] = ()


OURS = "felixresp"
PEERS = {
    "taskiq": Framework(
        "taskiq worker taskiq_app:broker --workers {processes}",
        trial_jobs=4000,
        packages=("taskiq==0.13.0", "taskiq-redis==1.2.4"),
    ),
    "dramatiq": Framework(
        "dramatiq dramatiq_app --processes {processes}",
        trial_jobs=4000,
        packages=("dramatiq==2.2.1", "redis==8.2.1"),
    ),
    "celery": Framework(
        "celery -A celery_app worker --concurrency {processes}",
        trial_jobs=500,
        packages=FRAMEWORKS["celery"],
    ),
    "rq": Framework(
        "rq.cli worker-pool --url {url} --num-workers {processes}",
        trial_jobs=100,
        packages=FRAMEWORKS["rq"],
    ),
}
_OURS_ASYNC = "felixresp, async"
_ALL = PEERS | dict.fromkeys(
    (OURS, _OURS_ASYNC),
    Framework(
        "felixresp worker felixresp_app:app --processes {processes}", trial_jobs=6000
    ),
)
_HIREDIS = "hiredis==3.5.0"  # felixresp always has it.
# The part of a backlog that is timed. Before it processes start, after it some idle.
_TIMED_FROM = 0.25
_TIMED_TO = 0.95
_JOBS_MIN = 20
_ENQUEUES_AT_ONCE = 100
_COROUTINE_JOBS_PER_S = 3000  # Of ``Size.seconds``.
_HERE = Path(__file__).parent
_STAMP_BYTES = 21
_LIMIT_S = 120
_DELAY_MS = 1


@dataclass(frozen=True, slots=True)
class Load:
    is_distant: bool = False  # The server is _DELAY_MS away, and has a slow disk.
    work_ms: float = 0  # How long each job sleeps.


_LOADS = {
    "empty jobs": Load(),
    "empty jobs, distant server": Load(is_distant=True),
    "jobs of 5 ms, distant server": Load(is_distant=True, work_ms=5),
}


@dataclass(frozen=True, slots=True)
class Size:
    processes: int
    rounds: int
    seconds: float  # That the timed part of each backlog should last.
    singles: int
    load: Load = Load()


@dataclass(frozen=True, slots=True)
class Turn:
    jobs_per_s: float
    timed_s: float
    start_ms: float  # The median, from the call of enqueue.
    enqueued_per_s: float


def measure(peers: Sequence[str], venvs: Path, size: Size) -> Iterator[str]:
    pythons = {OURS: sys.executable}
    for name in peers:
        packages = [*PEERS[name].packages, _HIREDIS]
        pythons[name] = python_with(venvs.resolve() / f"tasks-{name}", packages)
    yield f"{circumstances()}, {size.processes} processes, {size.rounds} rounds:"
    yield ""
    yield from report(take_turns(pythons, size))
    yield ""
    if "taskiq" in pythons:
        yield from _beside_taskiq(pythons["taskiq"], size)
        yield ""
    jobs = max(int(size.seconds * _COROUTINE_JOBS_PER_S), _JOBS_MIN)
    yield from coroutines.measure(size.rounds, jobs)


def take_turns(pythons: dict[str, str], size: Size) -> dict[str, list[Turn]]:
    """Return each framework's turns. Its rates so far decide the size of its backlog,
    so that the fast and the slow are timed for equally long."""
    trial = replace(size, seconds=0, singles=1)
    rates = {
        name: [_turn(name, python, _ALL[name].trial_jobs, trial).jobs_per_s]
        for name, python in pythons.items()
    }
    turns: dict[str, list[Turn]] = {name: [] for name in pythons}
    order = list(pythons)
    for _ in range(size.rounds):
        for name in order:
            jobs = median(rates[name]) * size.seconds / (_TIMED_TO - _TIMED_FROM)
            turn = _turn(name, pythons[name], max(round(jobs), _JOBS_MIN), size)
            turns[name].append(turn)
            rates[name].append(turn.jobs_per_s)
        order.reverse()  # A machine that slows down then favours nobody.
    return turns


def report(turns: dict[str, list[Turn]]) -> Iterator[str]:
    """Yield the table, and a line that names the fastest peer."""
    rates = {name: [turn.jobs_per_s for turn in turns[name]] for name in turns}
    starts = {name: [turn.start_ms for turn in turns[name]] for name in turns}
    enqueues = {name: [turn.enqueued_per_s for turn in turns[name]] for name in turns}
    yield (
        "| framework | jobs/s | ratio | s timed | ms to start | ratio"
        " | enqueues/s | ratio |"
    )
    yield "|---|---|---|---|---|---|---|---|"
    for name, own in turns.items():
        cells = [
            name,
            f"{median(rates[name]):.0f}",
            ratio(rates[OURS], rates[name]),
            f"{median(turn.timed_s for turn in own):.1f}",
            f"{median(starts[name]):.2f}",
            ratio(starts[name], starts[OURS]),
            f"{median(enqueues[name]):.0f}",
            ratio(enqueues[OURS], enqueues[name]),
        ]
        yield f"| {' | '.join(cells)} |"
    if peers := [name for name in turns if name != OURS]:
        fastest = max(peers, key=lambda name: median(rates[name]))
        yield ""
        yield (
            f"The fastest peer is {fastest}, with {median(rates[fastest]):.0f} jobs/s;"
            f" felixresp runs {ratio(rates[OURS], rates[fastest])} times as many."
        )


def _beside_taskiq(python: str, size: Size) -> Iterator[str]:
    """Yield a table of plain and ``async`` tasks under each load."""
    pythons = {OURS: sys.executable, _OURS_ASYNC: sys.executable, "taskiq": python}
    yield "| load | taskiq's jobs/s | plain | ratio | async | ratio |"
    yield "|---|---|---|---|---|---|"
    for title, load in _LOADS.items():
        turns = take_turns(pythons, replace(size, singles=1, load=load))
        rates = {name: [turn.jobs_per_s for turn in turns[name]] for name in turns}
        cells = [title, f"{median(rates['taskiq']):.0f}"]
        for name in OURS, _OURS_ASYNC:
            cells += f"{median(rates[name]):.0f}", ratio(rates[name], rates["taskiq"])
        yield f"| {' | '.join(cells)} |"


def _turn(name: str, python: str, jobs: int, size: Size) -> Turn:
    is_ours = name not in PEERS
    side = FELIXRESP if is_ours else peer_sides()[0]
    with (
        running([side], slow_disk=size.load.is_distant) as (server,),
        start_relay(server.port, _DELAY_MS)
        if size.load.is_distant
        else nullcontext(server) as reached,
        tempfile.NamedTemporaryFile() as file,
    ):
        starts = Path(file.name)
        variables = {
            "BENCH_URL": server.url,
            "BENCH_STARTS": file.name,
            "BENCH_WORK_MS": str(size.load.work_ms),
            "BENCH_ASYNC": "yes" if name == _OURS_ASYNC else "",
        }
        produce = [python, f"{OURS if is_ours else name}_app.py"]
        worker = _ALL[name].worker.format(processes=size.processes, url=reached.url)
        with program(produce, variables, talks=True) as producer:
            if is_ours:
                enqueue(producer, jobs, way="batch")
            else:
                _fill_redis(server, producer, jobs)
            os.sync()
            variables["BENCH_URL"] = reached.url
            with program([python, "-m", *worker.split()], variables):
                stamps = sorted(stamps_of(starts, jobs))
                start_ms = _start_ms(producer, starts, jobs, size.singles)
            enqueued_per_s = _enqueue_rate(producer, size.seconds / 3)
    timed = stamps[int(jobs * _TIMED_FROM) : int(jobs * _TIMED_TO)]
    timed_s = (timed[-1] - timed[0]) / 1e9
    return Turn((len(timed) - 1) / timed_s, timed_s, start_ms, enqueued_per_s)


def _fill_redis(
    server: ServerProcess, producer: subprocess.Popen[str], jobs: int
) -> None:
    """Enqueue a backlog without an fsync for each job. This is not timed."""
    with Wire(server.port) as wire:
        wire.call("CONFIG", "SET", "appendfsync", "no")
        enqueue(producer, jobs)
        wire.call("CONFIG", "SET", "appendfsync", "always")
        assert b"always" in wire.call("CONFIG", "GET", "appendfsync")


def _start_ms(
    producer: subprocess.Popen[str], starts: Path, started: int, singles: int
) -> float:
    """Return the median time from an enqueue to its job's start."""
    began = []
    for count in range(started + 1, started + singles + 1):
        time.sleep(random.uniform(0.01, 0.03))
        began.append(enqueue(producer, 1))
        _wait_for_starts(starts, count)
    stamps = stamps_of(starts, started + singles)[started:]
    return median(at - since for at, since in zip(stamps, began, strict=True)) / 1e6


def _enqueue_rate(producer: subprocess.Popen[str], seconds: float) -> float:
    """Return the enqueues a second of a producer that waits for each."""
    began_ns = enqueue(producer, _ENQUEUES_AT_ONCE)
    count = _ENQUEUES_AT_ONCE
    while (took_s := (time.monotonic_ns() - began_ns) / 1e9) < seconds:
        enqueue(producer, _ENQUEUES_AT_ONCE)
        count += _ENQUEUES_AT_ONCE
    return count / took_s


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


def enqueue(producer: subprocess.Popen[str], count: int, way: str = "each") -> int:
    """Enqueue so many jobs, and return when that began. See ``probe.produce``."""
    print(way, count, file=producer.stdin, flush=True)
    return int(producer.stdout.readline())


def stamps_of(starts: Path, count: int) -> list[int]:
    """Return when each job started, once that many have."""
    _wait_for_starts(starts, count)
    return [int(line) for line in starts.read_text().split()]


def _wait_for_starts(starts: Path, count: int) -> None:
    deadline = time.monotonic() + _LIMIT_S
    while True:
        time.sleep(0.01)
        if starts.stat().st_size >= count * _STAMP_BYTES:
            return
        assert time.monotonic() < deadline, "a job did not run"
