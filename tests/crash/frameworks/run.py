"""Kill the primary while frameworks pass jobs: each acknowledged job must run.

The clients connect to a server that begins as a standby. A worker that exits is started
again, as a supervisor would do. With --shards they connect to a router, and whole nodes
are killed: theirs first, then each of the others.
"""

from __future__ import annotations

import argparse
import os
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from itertools import cycle
from pathlib import Path
from typing import Self

from tests.crash.failover.owners import Servers
from tests.crash.frameworks.installing import PACKAGES, install
from tests.crash.shards.cluster import Cluster
from tests.support.postgresql import Pair
from tests.support.server_process import HOST

WORKERS = 2
BACKLOG = 10  # The producer waits for the workers beyond this.
FLOW = 10  # Jobs of each framework before and after each kill.
FLOW_S = 180.0
STUCK_S = 90.0  # RQ needs over a minute to notice an abandoned job.


class Framework:
    """A producer and supervised workers, with the numbers of their jobs."""

    def __init__(self, name: str, command: Sequence[str], url: str, home: Path) -> None:
        home.mkdir()
        self.name = name
        self.enqueued: set[int] = set()
        self.exits = 0
        self.stuck = 0
        self._command = command
        self._home = home
        self._environment = os.environ | {"REDIS_URL": url, "TALLIES": str(home)}
        self._log = (home / "log").open("a")
        self._enough = threading.Event()
        self._workers = [self._start() for _ in range(WORKERS)]
        self._producer = self._start("produce")
        self._feeder = threading.Thread(target=self._feed)
        self._feeder.start()

    def noted(self, kind: str) -> Counter[int]:
        file = self._home / kind
        return Counter(map(int, file.read_text().split() if file.exists() else ()))

    def missing(self) -> set[int]:
        return self.enqueued - self.noted("done").keys()

    def supervise(self) -> None:
        for at, worker in enumerate(self._workers):
            if worker.poll() is not None:
                self.exits += 1
                kill_group(worker)
                self._workers[at] = self._start()

    def replace_workers(self) -> None:
        """Dramatiq keeps a job whose delivery was cut off until that worker ends."""
        self.stuck = len(self.missing())
        for worker in self._workers:
            kill_group(worker)
        self._workers = [self._start() for _ in range(WORKERS)]

    def stop_producing(self) -> None:
        self._enough.set()
        self._feeder.join(STUCK_S)

    def line(self) -> str:
        done, missing = self.noted("done"), self.missing()
        line = (
            f"{self.name:9} {len(self.enqueued)} acknowledged, {len(missing)} missing, "
            f"{done.total() - len(done)} duplicates, {self.exits} exits of workers"
        )
        if self.stuck > len(missing):
            line += f"; {self.stuck - len(missing)} ran only with new workers"
        if dropped := missing & self.noted("dropped").keys():
            line += f"; workers received and dropped {len(dropped)} of the missing"
        return line + (f": {sorted(missing)[:20]}" if missing else "")

    def _start(self, *words: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [*self._command, *words],
            stdin=subprocess.PIPE if words else subprocess.DEVNULL,
            stdout=subprocess.PIPE if words else self._log,
            stderr=self._log,
            env=self._environment,
            text=True,
            start_new_session=True,
        )

    def _feed(self) -> None:
        requests, answers = self._producer.stdin, self._producer.stdout
        assert requests
        assert answers
        number = 0
        while not self._enough.wait(0.01):
            if (
                max(self.enqueued, default=0)
                > max(self.noted("done"), default=0) + BACKLOG
            ):
                continue
            number += 1
            print(number, file=requests, flush=True)
            if answers.readline() == "enqueued\n":
                self.enqueued.add(number)
            else:
                time.sleep(0.2)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop_producing()
        for process in [self._producer, *self._workers]:
            kill_group(process)
        self._feeder.join()
        self._log.close()


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--kills", type=int, default=5)
    parser.add_argument("--only", choices=PACKAGES, action="append")
    parser.add_argument("--installed", type=Path, help="keep the frameworks there")
    parser.add_argument(
        "--shards", action="store_true", help="three nodes, with routers"
    )


def main(options: argparse.Namespace) -> int:
    directory = Path(tempfile.mkdtemp(prefix="frameworks-"))
    installed = (options.installed or directory / "installed").absolute()
    commands = {
        name: install(name, installed / name) for name in options.only or PACKAGES
    }
    print(f"logs, which stay after a failure: {directory}", flush=True)
    with Pair() as pair, ExitStack() as stack:
        start = _start_nodes if options.shards else _start_servers
        port, kill = start(stack, directory, pair.url)
        frameworks = [
            stack.enter_context(
                Framework(
                    name, command, f"redis://{HOST}:{port}/{db}", directory / name
                )
            )
            for db, (name, command) in enumerate(commands.items(), 1)
        ]
        for _ in range(options.kills):
            let_flow(frameworks)
            kill()
        let_flow(frameworks)
        drain(frameworks)
        print(*(framework.line() for framework in frameworks), sep="\n")
        # What a framework drops after it has received it, no server can keep.
        if any(each.missing() - each.noted("dropped").keys() for each in frameworks):
            return 1
    shutil.rmtree(directory)
    return 0


def _start_servers(
    stack: ExitStack, directory: Path, url: str
) -> tuple[int, Callable[[], None]]:
    """The clients' port, and what causes a failover."""
    servers = stack.enter_context(Servers(directory, url))
    return next(port for port in servers.ports if port != servers.owner()), servers.kill


def _start_nodes(
    stack: ExitStack, directory: Path, url: str
) -> tuple[int, Callable[[], None]]:
    cluster = Cluster(stack, directory, url, routers=1)
    # The second node owns database 1.
    victims = cycle([*cluster.nodes[1:], cluster.nodes[0]])

    def kill() -> None:
        node = next(victims)
        cluster.kill(node)
        cluster.bring_back(node)

    return cluster.ports[1], kill


def let_flow(frameworks: Sequence[Framework]) -> None:
    before = {each: max(each.enqueued, default=0) for each in frameworks}

    def flows(framework: Framework) -> bool:
        return sum(n > before[framework] for n in framework.noted("done")) >= FLOW

    if still := _wait(frameworks, flows, FLOW_S):
        msg = f"no jobs flow: {', '.join(framework.name for framework in still)}"
        raise SystemExit(msg)


def drain(frameworks: Sequence[Framework]) -> None:
    for framework in frameworks:
        framework.stop_producing()
    for framework in _wait(frameworks, lambda each: not each.missing(), STUCK_S):
        framework.replace_workers()
    _wait(frameworks, lambda each: not each.missing(), STUCK_S)


def _wait(
    frameworks: Sequence[Framework], holds: Callable[[Framework], bool], limit_s: float
) -> list[Framework]:
    """Return those for which it does not hold at the limit."""
    end = time.monotonic() + limit_s
    while (left := [f for f in frameworks if not holds(f)]) and time.monotonic() < end:
        for framework in frameworks:
            framework.supervise()
        time.sleep(0.1)
    return left


def kill_group(process: subprocess.Popen[str]) -> None:
    """Kill it with its children."""
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
