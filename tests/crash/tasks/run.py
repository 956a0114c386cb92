"""Kill workers, their processes and the server: every job must end as done or dead."""

from __future__ import annotations

import argparse
import os
import random
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from itertools import count
from pathlib import Path

import redis

from felixresp.tasks import Job, JobStatus
from felixresp.tasks.producer import fields_of
from tests.crash.owners import Servers
from tests.crash.tasks import sample
from tests.postgresql import Pair
from tests.server_process import ServerProcess, environment, free_port

_ROOT = Path(__file__).parents[3]
_SUCCEEDING = sample.plain, sample.flaky
_WEIGHTS = {
    sample.plain: 200,
    sample.flaky: 50,
    sample.failing: 20,
    sample.hanging: 1,
    sample.crashing: 1,
}
_LATER = {"run_after": timedelta(seconds=1)}
_LIMIT_S = 120


@dataclass
class Outcome:
    kills: Counter[str] = field(default_factory=Counter)
    statuses: Counter[str] = field(default_factory=Counter)
    repeats: int = 0
    violations: list[str] = field(default_factory=list)

    def lines(self) -> list[str]:
        counts = f"kills: {dict(self.kills)}; jobs: {dict(self.statuses)}"
        found = [f"violation: {text}" for text in self.violations[:20]]
        return [f"{counts}; repeated runs: {self.repeats}", *found]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--kills", type=int, default=45)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--failover", action="store_true", help="over PostgreSQL")


def main(options: argparse.Namespace) -> int:
    run = with_failover if options.failover else on_one_server
    outcome = run(options.kills, options.seed)
    print("\n".join(outcome.lines()))
    return 1 if outcome.violations else 0


def on_one_server(kills: int, seed: int = 0, workers: int = 2) -> Outcome:
    with tempfile.TemporaryDirectory() as name:
        server = ServerProcess.start(Path(name, "data"), port=free_port())

        def crash() -> None:
            nonlocal server
            server.kill()
            server = ServerProcess.start(Path(name, "data"), port=server.port)

        try:
            return _Run(Path(name), [server.port] * workers, seed).run(crash, kills)
        finally:
            server.kill()


def with_failover(kills: int, seed: int = 0) -> Outcome:
    with (
        tempfile.TemporaryDirectory() as name,
        Pair() as pair,
        Servers(Path(name), pair.url) as servers,
    ):
        return _Run(Path(name), servers.ports, seed).run(servers.kill, kills)


class _Run:
    def __init__(self, directory: Path, ports: Sequence[int], seed: int) -> None:
        self._directory = directory
        self._ended = directory / "ended"
        self._ended.touch()
        self._urls = [f"redis://127.0.0.1:{port}" for port in ports]
        self._dice, self._seed = random.Random(seed), seed
        self._workers: dict[int, subprocess.Popen[bytes]] = {}
        self._enough = threading.Event()
        self._outcome = Outcome()
        sample.app.url = self._urls[0]

    def run(self, crash: Callable[[], None], kills: int) -> Outcome:
        kinds = {"server": crash, "worker": self._kill_worker}
        kinds["process"] = self._kill_process
        plan = (list(kinds) * kills)[:kills]
        self._dice.shuffle(plan)
        with ThreadPoolExecutor() as threads:
            try:
                for number in range(len(self._urls)):
                    self._start_worker(number)
                producing = threads.submit(self._produce)
                for kind in plan:
                    self._wait_for_progress()
                    kinds[kind]()
                    self._outcome.kills[kind] += 1
                self._enough.set()
                self._check(producing.result())
            finally:
                self._enough.set()
                for worker in self._workers.values():
                    worker.kill()
                    worker.wait()
                sample.app.close()
        return self._outcome

    def _produce(self) -> dict[int, Job[int]]:
        """The jobs whose enqueue returned."""
        jobs, dice = {}, random.Random(self._seed)
        for number in count():
            (task,) = dice.choices(list(_WEIGHTS), list(_WEIGHTS.values()))
            options = dice.choice([{}, {}, {"key": f"k{number % 20}"}, _LATER])
            with suppress(redis.ConnectionError, redis.TimeoutError):
                jobs[number] = task.using(**options).enqueue(number)
            _wait(partial(self._may_enqueue, number))
            if self._enough.wait(0.01):
                break
        return jobs

    def _may_enqueue(self, number: int) -> bool:
        """A slow machine gets no more jobs than a fast one."""
        ended = self._ended.read_bytes().count(b"\n")
        return self._enough.is_set() or number < 1.5 * ended + 30

    def _start_worker(self, number: int) -> None:
        command = [sys.executable, "-m", "felixresp", "worker", sample.__name__]
        self._workers[number] = subprocess.Popen(
            [*command, "--url", self._urls[number]],
            cwd=self._directory,
            env=environment() | {"PYTHONPATH": str(_ROOT)},
            stderr=subprocess.DEVNULL,
        )

    def _kill_worker(self) -> None:
        number = self._dice.randrange(len(self._urls))
        self._workers[number].kill()
        if (status := self._workers[number].wait()) != -signal.SIGKILL:
            self._outcome.violations.append(f"a worker exited with status {status}")
        self._start_worker(number)

    def _kill_process(self) -> None:
        pid = self._workers[self._dice.randrange(len(self._urls))].pid
        for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            with suppress(ProcessLookupError):
                os.kill(int(child), signal.SIGKILL)

    def _wait_for_progress(self) -> None:
        enough = self._ended.stat().st_size + self._dice.randrange(10, 150)
        assert _wait(lambda: self._ended.stat().st_size > enough), "no job runs"

    def _check(self, jobs: dict[int, Job[int]]) -> None:
        call, outcome = sample.app.server.call, self._outcome

        def left() -> int:
            scheduled = call("XSCHEDULE", "LEN", "default")
            group = fields_of(call("XGROUP", "DESCRIBE", "default", "workers"))
            return scheduled + group["backlog"]

        if not _wait(lambda: not left()):
            outcome.violations.append(f"{left()} jobs never end")
        ended = Counter(map(int, self._ended.read_text().split()))
        outcome.repeats = ended.total() - len(ended)
        dead, start = Counter[str](), "-"
        while letters := call("XDLQ", "LIST", "default", "workers", start, "+"):
            for id_ in (fields_of(letter)["id"] for letter in letters):
                dead[fields_of(call("XRANGE", "default", id_, id_)[0][1])["id"]] += 1
                start = f"({id_}"
        for number, job in jobs.items():
            job.refresh()
            outcome.statuses[str(job.status)] += 1
            found = job.status, number in ended, dead[job.id]
            is_done = job.task.func in [task.func for task in _SUCCEEDING]
            status = JobStatus.SUCCESSFUL if is_done else JobStatus.FAILED
            if found != (status, is_done, 0 if is_done else 1):
                outcome.violations.append(f"{job.task.name}({number}): {found}")


def _wait(condition: Callable[[], bool]) -> bool:
    deadline = time.monotonic() + _LIMIT_S
    while not (is_met := condition()) and time.monotonic() < deadline:
        time.sleep(0.05)
    return is_met
