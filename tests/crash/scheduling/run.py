"""Entries for later, cron and a pipeline through kills: each comes once, none early."""

from __future__ import annotations

import random
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, field
from itertools import count, pairwise
from pathlib import Path
from typing import Any

from tests.crash import kill
from tests.crash.failover.owners import Servers
from tests.crash.scheduling.pipeline import Pipeline
from tests.support.server_process import START_TIMEOUT_S, ServerProcess
from tests.support.waiting import until
from tests.support.wire import Lost, Wire

_DELAY_MS_MAX = 1500


@dataclass
class Outcome:
    """What clients were told, and what the stream holds at the end."""

    kills: int
    added: set[int] = field(default_factory=set)
    cancelled: set[int] = field(default_factory=set)
    unsure: set[int] = field(default_factory=set)  # XDEL was sent again, and said 0.
    seen: dict[bytes, list[bytes]] = field(default_factory=dict)  # Read under load.
    final: dict[bytes, list[bytes]] = field(default_factory=dict)
    pipeline: Pipeline = field(default_factory=Pipeline)

    def runs(self) -> list[tuple[int, int]]:
        """The cron entries: their stamps, and when they were appended."""
        entries = self.final.items()
        return [(int(f[3]), _ms(id_)) for id_, f in entries if f[0] == b"cron"]

    def violations(self) -> list[str]:
        jobs = {id_: f for id_, f in self.final.items() if f[0] == b"job"}
        came = Counter(int(fields[1]) for fields in jobs.values())
        found = [
            f"job {job} came {came[job]} times"
            for job in self.added | came.keys()
            if came[job] > 1
            or (job not in self.unsure and came[job] != (job not in self.cancelled))
        ]
        found += [
            f"{id_!r} came early"
            for id_, fields in self.final.items()
            if _ms(id_) < int(fields[3])
        ]
        found += [
            f"{id_!r} was read, and is gone"
            for id_, fields in self.seen.items()
            if self.final.get(id_) != fields
        ]
        found += [
            f"the run at {ran_ms} was followed by that of {stamp}"
            for (_, ran_ms), (stamp, _) in pairwise(self.runs())
            if stamp != ran_ms // 1000 * 1000 + 1000
        ]
        return [*found, *self.pipeline.violations()]

    def lines(self) -> list[str]:
        counts = (
            f"{self.kills} kills, {len(self.added)} entries for later,"
            f" {len(self.cancelled)} cancelled, {len(self.runs())} cron runs,"
            f" {len(self.pipeline.jobs)} keyed jobs,"
            f" {len(self.pipeline.asked)} unique entries"
        )
        return [counts, *(f"violation: {text}" for text in self.violations())]


def _ms(id_: bytes) -> int:
    return int(id_.partition(b"-")[0])


class _Client:
    """Sends a request again until one of the servers answers."""

    def __init__(self, ports: Sequence[int]) -> None:
        self._ports = ports
        self._wire: Wire | None = None
        self.retried = False  # The last request was sent more than once.

    def call(self, *words: Any) -> Any:
        give_up_s = time.monotonic() + START_TIMEOUT_S
        for attempt in count():
            self.retried = attempt > 0
            try:
                self._wire = self._wire or Wire(self._ports[attempt % len(self._ports)])
                return self._wire.call(*words)
            except Lost:
                self.close()
                assert time.monotonic() < give_up_s, "no server answers"
                time.sleep(0.02)
        raise AssertionError

    def close(self) -> None:
        if self._wire is not None:
            self._wire.close()
        self._wire = None


def _produce(
    ports: Sequence[int], outcome: Outcome, seed: int, done: threading.Event
) -> None:
    chance = random.Random(seed)
    with closing(_Client(ports)) as client:
        for job in count():
            if done.wait(0.002):
                return
            due_ms = time.time_ns() // 10**6 + chance.randrange(_DELAY_MS_MAX)
            fields = "job", job, "due", due_ms, "pad", "x" * chance.randrange(2000)
            ticket = client.call("XADD", "jobs", "IDMP", "p", job, "*", *fields)
            outcome.added.add(job)
            # An entry that was due at once has an ID, which XDEL would find too.
            if _ms(ticket) < due_ms and chance.random() < 0.1:
                if client.call("XDEL", "jobs", ticket):
                    outcome.cancelled.add(job)
                elif client.retried:
                    outcome.unsure.add(job)


def _read(ports: Sequence[int], outcome: Outcome, done: threading.Event) -> None:
    last = b"0"
    with closing(_Client(ports)) as client:
        while not done.is_set():
            reply = client.call("XREAD", "BLOCK", 100, "STREAMS", "jobs", last)
            for last, fields in reply[0][1] if reply else ():
                outcome.seen[last] = fields


def _as_client(ports: Sequence[int], task: Callable[..., None], *given: Any) -> None:
    with closing(_Client(ports)) as client:
        task(client.call, *given)


def _under_load(
    ports: Sequence[int], crash: Callable[[], None], kills: int, seed: int
) -> Outcome:
    outcome, done, chance = Outcome(kills), threading.Event(), random.Random(seed)
    pipeline, drained = outcome.pipeline, threading.Event()
    with closing(_Client(ports)) as client, ThreadPoolExecutor(5) as pool:
        cron = "XCRON", "SET", "jobs", "tick", "* * * * * *", "STAMP", "at"
        client.call(*cron, "FIELDS", "cron", "tick")
        client.call("XCFGSET", "jobs", "DUE-FIELD", "due")
        client.call("CONFIG", "SET", "cache-max-bytes", "1mb")
        pipeline.prepare(client.call)
        workers = [
            pool.submit(_as_client, ports, pipeline.work, seed + n, drained)
            for n in range(2)
        ]
        threads = [
            pool.submit(_produce, ports, outcome, seed, done),
            pool.submit(_read, ports, outcome, done),
            pool.submit(_as_client, ports, pipeline.produce, seed, done),
        ]
        try:
            for _ in range(kills):
                first = len(outcome.added)
                for job in range(first, first + chance.randrange(50, 300)):
                    until(lambda: job in outcome.added or threads[0].done())  # noqa: B023
                crash()
            done.set()
            for thread in threads:
                thread.result()
            until(lambda: workers[0].done() or pipeline.is_drained(client.call))
        finally:
            done.set()
            drained.set()
        for thread in workers:
            thread.result()
        pipeline.collect(client.call)
        until(lambda: client.call("XSCHEDULE", "LEN", "jobs") == 0)
        next_run = client.call("XCRON", "LIST", "jobs")
        until(lambda: client.call("XCRON", "LIST", "jobs") != next_run)
        outcome.final = dict(client.call("XRANGE", "jobs", "-", "+"))
    return outcome


def on_one_server(kills: int, seed: int = 0) -> Outcome:
    flags = *kill.FLAGS, "--cache-max-bytes=1mb"
    with tempfile.TemporaryDirectory() as directory:
        server = ServerProcess.start(Path(directory), *flags)

        def crash() -> None:
            nonlocal server
            server.kill()
            server = ServerProcess.start(Path(directory), *flags, port=server.port)

        try:
            return _under_load([server.port], crash, kills, seed)
        finally:
            server.kill()


def with_failover(url: str, kills: int, seed: int = 0) -> Outcome:
    """Several servers share the PostgreSQL database at ``url``."""
    with (
        tempfile.TemporaryDirectory() as directory,
        Servers(Path(directory), url) as servers,
    ):
        return _under_load(servers.ports, servers.kill, kills, seed)
