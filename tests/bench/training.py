"""The loads that a release is compiled for: the compiler counts what runs how often."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from dataclasses import replace
from itertools import product
from pathlib import Path

from tests.bench.collections import rates
from tests.bench.frameworks.jobs import rate_of
from tests.bench.harness.load import Shape, build, repeated, run
from tests.bench.harness.requests import JOB, LOAD_SCRIPT
from tests.bench.loads.catalog import KEY, LOADS, Load, pending_pages, prepare
from tests.bench.streams.scheduling import KEYS, PRIORITIES
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire

SHAPES = (
    Shape(producers=1, consumers=1, messages=2_000),
    Shape(producers=40, consumers=10, messages=40_000),
    Shape(producers=40, consumers=100, messages=10_000),
    Shape(producers=40, consumers=500, messages=10_000),
    Shape(producers=40, consumers=10, count=100, pipeline=16, messages=100_000),
    Shape(messages=20_000, tags=KEYS),
    Shape(messages=10_000, tags=PRIORITIES),
)
COMMANDS = rates.COMMANDS | {
    "HSET of a job": ("HSET", "#", *JOB),
    "HGETALL": ("HGETALL", "#"),
    "DEL": ("DEL", "#"),
    "SADD": ("SADD", "set", "#"),
    "SREM": ("SREM", "set", "#"),
    "ZSCORE": ("ZSCORE", "sorted", "#"),
    "ZRANGEBYSCORE": ("ZRANGEBYSCORE", "sorted", "-inf", "+inf", "LIMIT", 0, 10),
    "ZREM": ("ZREM", "sorted", "#"),
    "RPUSH": ("RPUSH", "list", "#"),
    "LMOVE": ("LMOVE", "list", "active", "LEFT", "RIGHT"),
    "LREM": ("LREM", "active", 1, "#"),
}
FRAMEWORK_JOBS = {"bullmq": 20_000, "rq": 2_000}
# As the manual's task worker has them: a group rule, and a selector for the other keys.
_WORKER_RULES = (
    *("~q", "~q:*", "group:*/g", "+@consume", "+xadd", "+multi", "+exec"),
    "(~job:* ~q:* +hset +expire +sadd +rpush)",
)
_FROM_TABLE = (
    *("acl-small", "acl-multi", "acl-script"),
    *("reads-3", "reads-16", "claim-loop", "claim-xpending"),
)
PRODUCTION: dict[str, Load] = {
    **{name: LOADS[name] for name in _FROM_TABLE},
    **{
        f"{name} with a worker's rules": replace(LOADS[name], rules=_WORKER_RULES)
        for name in ("small", "reads-3", "claim-loop", "multi")
    },
    "XPENDING of a consumer": pending_pages("-", "+", 100, "busy-0"),
    "XPENDING, none idle": pending_pages("IDLE", 600_000, "-", "+", 100),
    "XPENDING, all idle": pending_pages("IDLE", 1, "-", "+", 100),
}


def train(venvs: Path) -> Iterator[str]:
    """A line for each load. The counts are written when the server ends in order."""
    with tempfile.TemporaryDirectory() as folder:
        directory = Path(folder)
        program = build()
        with ServerProcess.start(directory / "data") as server:
            with Wire(server.port) as wire:
                for number, shape in enumerate(SHAPES):
                    key = f"jobs:{number}"
                    wire.call("XGROUP", "CREATE", key, "g", "$", "MKSTREAM")
                    if shape.tags:
                        field = "key-field" if shape.tags == KEYS else "priority-field"
                        wire.call("XGROUP", "CONFIG", "SET", key, "g", field, "tag")
                    yield f"{shape}: {run(program, server.port, key, shape).rate:.0f}/s"
                wire.call(*LOAD_SCRIPT)
            for name, jobs in FRAMEWORK_JOBS.items():
                yield f"{name}: {rate_of(name, venvs, server.url, jobs):.0f}/s"
            for pipeline, (what, words) in product((1, 16), COMMANDS.items()):
                shape = repeated(words, 5_000, rates.CLIENTS, pipeline)
                yield f"{what}: {run(program, server.port, '-', shape).rate:.0f}/s"
            yield from _production(server.port)
            server.terminate()


def _production(port: int) -> Iterator[str]:
    """Users with permissions, workers of several streams, and recovery loops."""
    with Wire(port) as wire:
        for name, load in PRODUCTION.items():
            wire.call("FLUSHALL")
            shape = prepare(wire, port, load, load.shape.messages)
            yield f"{name}: {run(build(), port, KEY, shape).rate:.0f}/s"
