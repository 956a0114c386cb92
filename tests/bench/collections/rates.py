"""The rates of the commands that frameworks send most, beside the faster peer."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

from tests.bench.harness.load import build, repeated, run
from tests.bench.harness.requests import LOAD_SCRIPT, RUN_SCRIPT, VALUE, Command
from tests.bench.harness.rounds import (
    FELIXRESP,
    beside_faster_peer,
    peer_sides,
    running,
)
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire

CLIENTS = 50
# In this order: BRPOP takes what LPUSH has left. load.c explains # and ?.
COMMANDS: dict[str, Command] = {
    "LPUSH": ("LPUSH", "list", VALUE),
    "BRPOP": ("BRPOP", "list", 1),
    "HSET": ("HSET", "hash", "#", VALUE),
    "ZADD": ("ZADD", "sorted", "?", "#"),
    "INCR": ("INCR", "counter"),
    "script of 10 calls": RUN_SCRIPT,
}


def measure(rounds: int, messages: int) -> Iterator[str]:
    yield f"| {CLIENTS} clients | ratio | commands/s | peer | which |"
    yield "|---|---|---|---|---|"
    program = build()
    with running([FELIXRESP, *peer_sides()]) as servers:
        for pipeline, suffix in ((1, ""), (16, ", 16 pipelined")):
            turns = [
                [_round(program, server, messages, pipeline) for server in servers]
                for _ in range(rounds + 1)
            ]
            del turns[0]  # it warmed them up
            by_server = list(zip(*turns, strict=True))
            for name in COMMANDS:
                rates = [[found[name] for found in each] for each in by_server]
                yield f"| {name}{suffix} | {beside_faster_peer(*rates)} |"


def _round(
    program: Path, server: ServerProcess, messages: int, pipeline: int
) -> dict[str, float]:
    found = {}
    with Wire(server.port) as wire:
        wire.call(*LOAD_SCRIPT)
        for name, words in COMMANDS.items():
            shape = repeated(words, messages, CLIENTS, pipeline)
            found[name] = run(program, server.port, "-", shape).rate
        wire.call("FLUSHALL")
        wire.call("SAVE")  # what it has put off must not fall into the others' runs
    os.sync()
    return found
