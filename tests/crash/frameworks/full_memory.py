"""Take each framework through a full memory and back, on felixresp and on Redis.

A worker holds the job `gate`, and jobs of every kind wait behind it, when other data
fills the memory. Then the gate opens. Later the other data is deleted, and workers that
have exited are started again. On felixresp every job must end with its result, and a
worker may exit only if it does on Redis too.

The memory is nearly full from the start. With --sudden it is nearly empty, so the job
in progress may be lost, if Redis loses it too.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from select import select
from typing import Self

import redis

from conformance import servers
from tests.crash.frameworks.installing import PACKAGES, install
from tests.crash.frameworks.run import kill_group
from tests.support.server_process import ServerProcess

KINDS = "plain", "chain", "progress", "retry", "later"
JOBS = [f"{kind}-{number}" for number in range(3) for kind in KINDS]
OTHER_BYTES = 40 * 2**20
ROOM_BYTES = 4 * 2**20  # Less than the reserve, and more than Redis's buffers need.
FULL_S = 4.0  # Long enough for retries and scheduled jobs to come due.
REDIS_LAG_S = 3.0  # Redis may have lost jobs, so it gets only this much longer.
DEADLINE_S = 180.0
_SMALL = "--journal-segment-bytes", "1mb"


class Run:
    """One framework on one server. programs/jobs.py describes the programs."""

    def __init__(self, command: Sequence[str], port: int, home: Path) -> None:
        home.mkdir(parents=True)
        self.home = home
        self.exited = False
        self._limit = 0
        # With shards, this database lies in one of them.
        url = f"redis://127.0.0.1:{port}/1"
        self._server = redis.Redis.from_url(url, socket_timeout=DEADLINE_S)
        self._log = (home / "log").open("a")
        self._start = partial(
            subprocess.Popen,
            stdin=subprocess.PIPE,
            stderr=self._log,
            env=os.environ | {"REDIS_URL": url, "TALLIES": str(home)},
            text=True,
            start_new_session=True,
        )
        self._command = command
        self._worker = self._start(command, stdout=self._log)
        self._producer = self._start([*command, "produce"], stdout=subprocess.PIPE)

    def ask(self, verb: str, names: Sequence[str]) -> list[str]:
        requests, answers = self._producer.stdin, self._producer.stdout
        print(verb, *names, file=requests, flush=True)
        assert select([answers], [], [], DEADLINE_S)[0], f"no answer: see {self.home}"
        return json.loads(answers.readline())

    def missing(self) -> list[str]:
        return self.ask("missing", ["gate", *JOBS])

    def set_limit(self, *, sudden: bool) -> None:
        self._server.setrange("other", OTHER_BYTES, "x")
        self._limit = self._used() + ROOM_BYTES
        self._server.config_set("maxmemory", self._limit)
        if sudden:
            self._server.delete("other")

    def fill(self) -> None:
        self._server.setrange("more", self._limit - self._used() + 2**19, "x")

    def free(self) -> None:
        assert self._used() > self._limit, f"the memory is not full: see {self.home}"
        self._server.delete("other", "more")

    def has_exited(self) -> bool:
        self.exited = self.exited or self._worker.poll() is not None
        return self.exited

    def supervise(self, *, replace: bool = False) -> None:
        if replace or self._worker.poll() is not None:
            kill_group(self._worker)
            self._worker = self._start(self._command, stdout=self._log)

    def _used(self) -> int:
        sizes = self._server.info("memory")
        return sizes.get("used_memory_counted", sizes["used_memory"])

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        kill_group(self._worker)
        kill_group(self._producer)
        self._server.close()
        self._log.close()


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--only", choices=PACKAGES, action="append")
    parser.add_argument("--installed", type=Path, help="keep the frameworks there")
    parser.add_argument("--shards", action="store_true", help="through a router")
    parser.add_argument("--sudden", action="store_true", help="fill it with one write")


def main(options: argparse.Namespace) -> int:
    if servers.authority() is None:
        msg = f"needs redis-server {servers.AUTHORITY}: {servers.INSTALL}"
        raise SystemExit(msg)
    directory = Path(tempfile.mkdtemp(prefix="full-memory-"))
    print(f"logs, which stay after a failure: {directory}", flush=True)
    with ThreadPoolExecutor(len(PACKAGES)) as threads:
        compare = partial(_compare, options, directory)
        if not all(list(threads.map(compare, options.only or PACKAGES))):
            return 1
    shutil.rmtree(directory)
    return 0


def _compare(options: argparse.Namespace, directory: Path, name: str) -> bool:
    installed = (options.installed or directory / "installed").absolute()
    command = install(name, installed / name, "full")
    with ExitStack() as stack:
        home = directory / name
        home.mkdir()
        start_redis = partial(
            ServerProcess.start_redis, program=str(servers.authority())
        )
        flags = servers.shard_flags() if options.shards else []
        ports = [
            stack.enter_context(
                ServerProcess.start(home / "data", *_SMALL, *flags)
            ).port,
            stack.enter_context(start_redis(home)).port,
        ]
        ours, theirs = (
            stack.enter_context(Run(command, port, home / label))
            for port, label in zip(ports, ("felixresp", "redis"), strict=True)
        )
        _go_through_full_memory(ours, theirs, sudden=options.sudden)
        for run in (ours, theirs):
            # Dramatiq keeps a job whose ack was refused until its worker ends.
            run.supervise(replace=name == "dramatiq")
        spared = {"gate"} if options.sudden else set()
        _wait(lambda: set(ours.missing()) <= spared, DEADLINE_S, ours, theirs)
        _wait(lambda: not theirs.missing() + ours.missing(), REDIS_LAG_S, ours, theirs)
        lost, lost_by_redis = ours.missing(), theirs.missing()
    is_right = set(lost) <= spared.intersection(lost_by_redis)
    is_right = is_right and ours.exited <= theirs.exited
    print(
        f"{name:9} {'ok' if is_right else 'WRONG'}: felixresp {_outcome(ours, lost)};"
        f" Redis {_outcome(theirs, lost_by_redis)}",
        flush=True,
    )
    return is_right


def _go_through_full_memory(ours: Run, theirs: Run, *, sudden: bool) -> None:
    for run in (ours, theirs):
        run.set_limit(sudden=sudden)
        run.ask("enqueue", ["gate"])
    for run in (ours, theirs):
        assert _wait((run.home / "gate").exists, DEADLINE_S, run), f"see {run.home}"
        run.ask("enqueue", JOBS)
        run.fill()
        (run.home / "open").touch()
    time.sleep(FULL_S)
    if ours.has_exited():  # On a busy machine the other may be late.
        _wait(theirs.has_exited, DEADLINE_S)
    for run in (ours, theirs):
        run.free()
    theirs.has_exited()


def _wait(holds: Callable[[], bool], limit_s: float, *supervised: Run) -> bool:
    end = time.monotonic() + limit_s
    while not (held := holds()) and time.monotonic() < end:
        for run in supervised:
            run.supervise()
        time.sleep(0.25)
    return held


def _outcome(run: Run, lost: Sequence[str]) -> str:
    text = f"has {1 + len(JOBS) - len(lost)} of {1 + len(JOBS)} results"
    text += f" (not {', '.join(lost)})" if lost else ""
    return text + (", and its worker exited" if run.exited else "")
