"""Kill workers, their processes and the server: every job must end as done or dead.

No job may overlap with itself or its key, nor start again without a reason. That holds
for the children of a join too, and for the code after it.
"""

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
from typing import Any

import redis

from felixresp.client.round_trips import fields_of
from felixresp.tasks import Job, JobStatus, Task
from tests.crash.failover.owners import Servers
from tests.crash.tasks import sample
from tests.shards.nodes import Node
from tests.support.postgresql import Pair
from tests.support.repository import ROOT
from tests.support.server_process import ServerProcess, environment, free_port
from tests.support.waiting import until

_SUCCEEDING = sample.plain, sample.lasting, sample.flaky, sample.joining
_WEIGHTS = {
    sample.plain: 200,
    sample.flaky: 50,
    sample.joining: 20,
    sample.failing: 20,
    sample.hanging: 1,
    sample.crashing: 1,
}
_LATER = {"run_after": timedelta(seconds=1)}
_LIMIT_S = 120
_LASTING_KEYS = "a", "b", "c"
_KINDS = "server", "worker", "process"


@dataclass
class Outcome:
    kills: Counter[str] = field(default_factory=Counter)
    statuses: Counter[str] = field(default_factory=Counter)
    counts: dict[str, int] = field(default_factory=dict)
    violations: list[str] = field(default_factory=list)

    def lines(self) -> list[str]:
        counts = f"kills: {dict(self.kills)}; jobs: {dict(self.statuses)}"
        found = [f"violation: {text}" for text in self.violations[:20]]
        runs = ", ".join(f"{name}: {count}" for name, count in self.counts.items())
        return [counts, runs, *found]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--kills", type=int, default=45)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--failover", action="store_true", help="over PostgreSQL")
    parser.add_argument("--shards", action="store_true", help="two, behind a router")
    parser.add_argument(
        "--outage", type=float, default=35, help="seconds of each long outage; 0: none"
    )


def main(options: argparse.Namespace) -> int:
    run = with_failover if options.failover else on_one_server
    if options.shards:
        run = with_shards
    plan = (_KINDS * options.kills)[: options.kills]
    outcome = run(plan, options.seed, options.outage)
    print("\n".join(outcome.lines()))
    return 1 if outcome.violations else 0


def on_one_server(plan: Sequence[str], seed: int = 0, outage_s: float = 0) -> Outcome:
    with tempfile.TemporaryDirectory() as name:
        server = ServerProcess.start(Path(name, "data"), port=free_port())

        def crash(down_s: float = 0) -> None:
            nonlocal server
            server.kill()
            time.sleep(down_s)
            server = ServerProcess.start(Path(name, "data"), port=server.port)

        def stall() -> None:
            server.process.send_signal(signal.SIGSTOP)
            time.sleep(outage_s)
            server.process.send_signal(signal.SIGCONT)

        outages = {"server": crash}
        if outage_s:
            outages |= {"server down": partial(crash, outage_s), "stall": stall}
        try:
            return _Run(Path(name), [server.port] * 2, seed).run(plan, outages)
        finally:
            server.kill()


def with_shards(plan: Sequence[str], seed: int = 0, outage_s: float = 0) -> Outcome:
    """The router is spared: for the shards its end would be that of every worker."""
    with (
        tempfile.TemporaryDirectory() as name,
        Node(Path(name, "data")) as node,
    ):
        dice = random.Random(seed)

        def a_shard() -> int:
            name = f"shard {dice.randrange(2)}"
            return until(lambda: node.children().get(name))

        def crash() -> None:
            os.kill(a_shard(), signal.SIGKILL)

        def stall() -> None:
            os.kill(pid := a_shard(), signal.SIGSTOP)
            time.sleep(outage_s)
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)

        outages = {"server": crash} | ({"stall": stall} if outage_s else {})
        return _Run(Path(name), [node.port] * 2, seed).run(plan, outages)


def with_failover(plan: Sequence[str], seed: int = 0, outage_s: float = 0) -> Outcome:
    with (
        tempfile.TemporaryDirectory() as name,
        Pair() as pair,
        Servers(Path(name), pair.url) as servers,
    ):
        outages = {"server": servers.kill}
        if outage_s:
            outages |= {"stall": servers.pause, "handover": servers.stop}
            outages["PostgreSQL down"] = partial(pair.crash, outage_s)
        # One worker is at the first primary, and one at a standby.
        return _Run(Path(name), servers.ports[:2], seed).run(plan, outages)


class _Run:
    def __init__(self, directory: Path, ports: Sequence[int], seed: int) -> None:
        self._directory = directory
        (directory / "locks").mkdir()
        for name in "started", "ended", "overlaps", "needless", "wrong":
            (directory / name).touch()
        self._ended = directory / "ended"
        self._urls = [f"redis://127.0.0.1:{port}" for port in ports]
        self._dice, self._seed = random.Random(seed), seed
        self._workers: dict[int, subprocess.Popen[bytes]] = {}
        self._jobs: dict[int, Job[None]] = {}  # Those whose enqueue returned.
        self._numbers = count()
        self._enough = threading.Event()
        self._outcome = Outcome()
        sample.app.url = self._urls[0]

    def run(
        self, plan: Sequence[str], outages: dict[str, Callable[[], None]]
    ) -> Outcome:
        """An outage that is not in the plan happens once."""
        kinds = {kind: partial(self._amid_jobs, outages[kind]) for kind in outages}
        kinds |= {"worker": self._kill_worker, "process": self._kill_process}
        plan = [*plan, *(kind for kind in outages if kind not in plan)]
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
                producing.result()
                self._check_outcomes()
                self._check_starts()
            finally:
                self._enough.set()
                for worker in self._workers.values():
                    worker.kill()
                    worker.wait()
                sample.app.close()
        return self._outcome

    def _produce(self) -> None:
        dice = random.Random(self._seed)
        while not self._enough.wait(0.01):
            (task,) = dice.choices(list(_WEIGHTS), list(_WEIGHTS.values()))
            options = dice.choice([{}, {}, {"key": f"k{dice.randrange(5)}"}, _LATER])
            with suppress(redis.ConnectionError, redis.TimeoutError):
                _wait(partial(self._may_enqueue, self._enqueue(task, **options)))

    def _enqueue(self, task: Task[..., None], **options: Any) -> int:
        number, key = next(self._numbers), options.get("key", "")
        self._jobs[number] = task.using(**options).enqueue(number, key)
        return number

    def _amid_jobs(self, outage: Callable[[], None]) -> None:
        """Some jobs run from before the outage until after it, and others wait for
        their keys."""
        hold = self._directory / "hold"
        hold.touch()
        lasting = {self._enqueue(sample.lasting, key=key) for key in _LASTING_KEYS}
        for key in _LASTING_KEYS:
            self._enqueue(sample.plain, key=key)
            self._enqueue(sample.joining)
        assert _wait(lambda: lasting <= set(map(int, self._lines("started"))))
        outage()
        self._wait_for_progress()
        hold.unlink()
        assert _wait(lambda: lasting <= set(map(int, self._lines("ended"))))

    def _lines(self, name: str) -> list[str]:
        return (self._directory / name).read_text().split()

    def _may_enqueue(self, number: int) -> bool:
        """A slow machine gets no more jobs than a fast one."""
        ended = self._ended.read_bytes().count(b"\n")
        return self._enough.is_set() or number < 1.5 * ended + 30

    def _start_worker(self, number: int) -> None:
        command = [sys.executable, "-m", "felixresp", "worker", sample.__name__]
        with self._log_of(number).open("w") as log:
            self._workers[number] = subprocess.Popen(
                [*command, "--url", self._urls[number]],
                cwd=self._directory,
                env=environment() | {"PYTHONPATH": str(ROOT)},
                stderr=log,
            )

    def _log_of(self, number: int) -> Path:
        return self._directory / f"worker-{number}.log"

    def _kill_worker(self) -> None:
        number = self._dice.randrange(len(self._urls))
        self._workers[number].kill()
        if (status := self._workers[number].wait()) != -signal.SIGKILL:
            log = self._log_of(number).read_text()[-2000:]
            text = f"a worker exited with status {status}: {log}"
            self._outcome.violations.append(text)
        self._start_worker(number)

    def _kill_process(self) -> None:
        number = self._dice.randrange(len(self._urls))
        # Before that, the worker rightly exits: it could not load the application.
        assert _wait(lambda: "has started" in self._log_of(number).read_text())
        for child in _children_of(self._workers[number].pid):
            with suppress(ProcessLookupError):
                os.kill(child, signal.SIGKILL)

    def _wait_for_progress(self) -> None:
        enough = self._ended.stat().st_size + self._dice.randrange(10, 150)
        assert _wait(lambda: self._ended.stat().st_size > enough), "no job runs"

    def _check_outcomes(self) -> None:
        call, outcome = sample.app.server.call, self._outcome

        def left() -> int:
            scheduled = call("XSCHEDULE", "LEN", "default")
            group = fields_of(call("XGROUP", "DESCRIBE", "default", "workers"))
            return scheduled + group["backlog"]

        if not _wait(lambda: not left()):
            outcome.violations.append(f"{left()} jobs never end")
        ended = set(map(int, self._lines("ended")))
        dead, start = Counter[str](), "-"
        while letters := call("XDLQ", "LIST", "default", "workers", start, "+"):
            for id_ in (fields_of(letter)["id"] for letter in letters):
                dead[fields_of(call("XRANGE", "default", id_, id_)[0][1])["id"]] += 1
                start = f"({id_}"
        for number, job in self._jobs.items():
            job.refresh()
            outcome.statuses[str(job.status)] += 1
            found = job.status, number in ended, dead[job.id]
            is_done = job.task.func in [task.func for task in _SUCCEEDING]
            status = JobStatus.SUCCESSFUL if is_done else JobStatus.FAILED
            if found != (status, is_done, 0 if is_done else 1):
                outcome.violations.append(f"{job.task.name}({number}): {found}")

    def _check_starts(self) -> None:
        started, ended = self._lines("started"), self._lines("ended")
        needless, overlaps = self._lines("needless"), self._lines("overlaps")
        self._outcome.counts = {
            "jobs started": len(set(started)),
            "starts": len(started),
            "repeated successes": len(ended) - len(set(ended)),
            "joins": sum(
                job.task.name == sample.joining.name for job in self._jobs.values()
            ),
            "needless starts": len(needless),
            "overlaps of a job": sum(name.startswith("job") for name in overlaps),
            "overlaps of a key": sum(name.startswith("key") for name in overlaps),
        }
        self._outcome.violations += [f"{name} overlaps" for name in overlaps]
        self._outcome.violations += [f"job-{n} starts needlessly" for n in needless]
        self._outcome.violations += [f"join {n} is wrong" for n in self._lines("wrong")]


def _children_of(pid: int) -> list[int]:
    return list(map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split()))


def _wait(condition: Callable[[], bool]) -> bool:
    deadline = time.monotonic() + _LIMIT_S
    while not (is_met := condition()) and time.monotonic() < deadline:
        time.sleep(0.05)
    return is_met
