"""What shards and the router cost, and what shards gain: ratios within one run.

All processes share this machine's cores with the clients, so CPU times mean more here
than rates do.
"""

from __future__ import annotations

import os
import re
import socket
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median
from typing import NamedTuple

from tests.bench.harness.load import Shape, build, run
from tests.bench.harness.peers import circumstances
from tests.bench.harness.rounds import ratio
from tests.shards.nodes import Node, key_in
from tests.storage.postgresql.proxy import Proxy
from tests.support.postgresql import Postgres, new_database
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import until
from tests.support.wire import Wire

DELAY_S = 0.01
_HAPROXY = """\
global
    nbthread 1
    maxconn 400
listen queue
    bind {host}:{port}
    mode tcp
    timeout connect 10s
    timeout client 1d
    timeout server 1d
    server shard {host}:{shard_port}
"""
_numbers = count()


class Side(NamedTuple):
    """A port for each of so many loads, and the processes whose CPU time counts. Load K
    uses a key of shard K, of so many ``shards``."""

    ports: Sequence[int]
    pids: Sequence[int]
    shards: int = 2


class Run(NamedTuple):
    rate: float
    cpu_us: float  # Of the side's processes, for a message.
    clients_us: float  # Of the load generators.


def _shapes(messages: int) -> Mapping[str, Shape]:
    return {
        "160/48": Shape(producers=160, consumers=48, messages=messages),
        "40/10, pipelines of 16": Shape(pipeline=16, messages=3 * messages),
    }


def costs(program: Path, home: Path, rounds: int, messages: int) -> Iterator[str]:
    """A shard beside a server without shards, and the router beside HAProxy."""
    with (
        ServerProcess.start(home / "alone") as alone,
        Node(home / "costs") as node,
        _haproxy(home, node.shard_port(0)) as haproxy,
    ):
        children = node.children()
        sides = (
            Side([node.shard_port(0)], [children["shard 0"]]),
            Side([alone.port], [alone.pid]),
            Side([node.port], [children["router 0"]]),
            Side([haproxy.port], [haproxy.pid]),
        )
        yield "| CPU for a message | clients | ratio | µs | µs of the other |"
        yield "|---|---|---|---|---|"
        for name, shape in _shapes(messages).items():
            runs = _in_turns(program, sides, shape, rounds)
            used = [[each.cpu_us for each in side] for side in runs]
            for what, ours, other in (
                ("a shard, by a server without shards", *used[:2]),
                ("the router, by HAProxy", *used[2:]),
            ):
                times = f"{median(ours):.1f} | {median(other):.1f}"
                yield f"| {what} | {name} | {ratio(ours, other)} | {times} |"


def delayed(program: Path, home: Path, rounds: int, messages: int) -> Iterator[str]:
    """Whether shards wait for each other's commits."""
    shape = Shape(producers=10, consumers=4, messages=max(messages // 20, 20))
    with Postgres() as postgres, ExitStack() as stack:
        proxy = stack.enter_context(Proxy(postgres.port, _delay))
        sides = []
        for shards in 4, 1:
            url = proxy.url(stack.enter_context(new_database(postgres)))
            node = stack.enter_context(Node(home / "delayed", shards, url, routers=0))
            sides.append(_all_shards(node, shards))
        four, one = _in_turns(program, sides, shape, rounds)
    yield (
        f"With {DELAY_S * 1000:g} ms before PostgreSQL and 10/4 for each shard,"
        f" 4 shards do {_gain(four, one)} times the messages of one."
    )


def cores(program: Path, home: Path, rounds: int, messages: int) -> Iterator[str]:
    """Two loads on two shards with a directory, beside both on one server."""
    with (
        ServerProcess.start(home / "one") as alone,
        Node(home / "two", routers=0) as node,
    ):
        sides = _all_shards(node, 2), Side([alone.port] * 2, [alone.pid])
        for name, shape in _shapes(messages).items():
            half = replace(shape, messages=shape.messages // 2)
            two, one = _in_turns(program, sides, half, rounds)
            servers = median(each.cpu_us * each.rate / 1e6 for each in two)
            clients = median(each.clients_us * each.rate / 1e6 for each in two)
            yield (
                f"With a directory and {name} for each, 2 shards do {_gain(two, one)}"
                f" times the messages of one server. Of {len(os.sched_getaffinity(0))}"
                f" cores the shards use {servers:.2f}, and the clients {clients:.2f}."
            )


PARTS = {"costs": costs, "delayed": delayed, "cores": cores}


def measure(parts: Sequence[str], rounds: int, messages: int) -> Iterator[str]:
    """Lines to print, as they become known."""
    yield f"{circumstances()}:"
    program = build()
    with tempfile.TemporaryDirectory() as home:
        for name in parts:
            yield ""
            yield from PARTS[name](program, Path(home), rounds, messages)


def _all_shards(node: Node, shards: int) -> Side:
    ports = [node.shard_port(shard) for shard in range(shards)]
    return Side(ports, list(node.children().values()), shards)


def _gain(runs: Sequence[Run], others: Sequence[Run]) -> str:
    rates, other_rates = ([each.rate for each in side] for side in (runs, others))
    both = f"{median(rates):,.0f} and {median(other_rates):,.0f} a second"
    return f"{ratio(rates, other_rates)} ({both})"


def _in_turns(
    program: Path, sides: Sequence[Side], shape: Shape, rounds: int
) -> list[Sequence[Run]]:
    """The runs of each side, round by round."""
    for side in sides:
        _load(program, side, replace(shape, messages=shape.messages // 4))  # Warm up.
    turns = [[_load(program, side, shape) for side in sides] for _ in range(rounds)]
    return list(zip(*turns, strict=True))


def _load(program: Path, side: Side, shape: Shape) -> Run:
    prefix = f"bench{next(_numbers)}:"
    keys = [key_in(shard, side.shards, prefix) for shard in range(len(side.ports))]
    _on_each(side, [("XGROUP", "CREATE", key, "g", "0", "MKSTREAM") for key in keys])
    cpu_s, clients_s = _cpu_s(side.pids), sum(os.times()[2:4])
    with ThreadPoolExecutor(len(keys)) as pool:
        seen = list(pool.map(partial(run, program, shape=shape), side.ports, keys))
    cpu_s, clients_s = _cpu_s(side.pids) - cpu_s, sum(os.times()[2:4]) - clients_s
    _on_each(side, [("SAVE",)] * len(keys))  # No work is put off into another run.
    messages = sum(each.messages for each in seen)
    rate = messages / max(each.seconds for each in seen)
    return Run(rate, cpu_s / messages * 1e6, clients_s / messages * 1e6)


def _on_each(side: Side, commands: Sequence[Sequence[str]]) -> None:
    for port, words in zip(side.ports, commands, strict=True):
        with Wire(port) as wire:
            wire.call(*words)


def _cpu_s(pids: Sequence[int]) -> float:
    """By Linux's ID of a process's CPU clock: /proc counts in steps of 10 ms."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def _delay(_data: bytes, from_server: bool) -> bool:
    if not from_server:
        time.sleep(DELAY_S)
    return False


@contextmanager
def _haproxy(home: Path, shard_port: int) -> Iterator[ServerProcess]:
    port, file = free_port(), home / "haproxy.cfg"
    file.write_text(_HAPROXY.format(host=HOST, port=port, shard_port=shard_port))
    command = "sh", "-c", 'echo begun; exec haproxy -db -f "$0"', str(file)
    with ServerProcess(command, re.compile("begun")) as haproxy:
        haproxy.port = port
        until(lambda: _listens(port))
        yield haproxy


def _listens(port: int) -> bool:
    with suppress(OSError), socket.create_connection((HOST, port)):
        return True
    return False
