"""The rate of the loop beside its own rate in a store where everything is small.

Each row has two servers, which are loaded in turns: one as the base case says, one
with more of one thing. What counts is the median of the ratios of single rounds.
"""

from __future__ import annotations

import socket
import statistics
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

from tests.bench.harness.load import Measured, Shape, build, run
from tests.bench.harness.process import wait_until_quiet
from tests.bench.harness.requests import call_all
from tests.support.server_process import HOST, ServerProcess
from tests.support.wire import Wire

KEY = "bench"
_LOOP = Shape(messages=40_000)
_WORK = Shape("work", consumers=40, messages=100_000)
_FLAGS = (
    "--durability=always",
    "--group-max-in-flight=100000",
    "--group-visibility-timeout-ms=3600000",  # what is in flight stays there
)
_TICK_S = 0.01  # what CPU time is counted in

Sockets = list[socket.socket]


@dataclass(frozen=True, slots=True)
class Store:
    """What is there beside the load."""

    shape: Shape = _LOOP
    groups: int = 1  # of each stream; all but one have their backlog before them
    readers: int = 0  # blocked on other keys
    in_flight: int = 0  # in the group that is worked
    entries: int = 0  # in the stream, before what the group gets


@dataclass(frozen=True, slots=True)
class Row:
    name: str
    base: Store
    more: Store


def rows(scale: float = 1.0) -> Sequence[Row]:
    """``scale`` makes them small, to try them."""

    def some(number: int) -> int:
        return max(int(number * scale), 1)

    def streams(number: int) -> Store:
        return Store(replace(_WORK, streams=some(number)))

    def workers(number: int) -> Store:
        return Store(replace(_LOOP, messages=100_000, consumers=some(number)))

    one = streams(1)
    return (
        Row("100 streams", one, streams(100)),
        Row("10,000 streams", one, streams(10_000)),
        Row("1,000 groups of one stream", Store(), Store(groups=some(1000))),
        Row("1,000 groups of 100 streams", one, replace(streams(100), groups=10)),
        Row(
            "5,000 readers of other keys", Store(readers=10), Store(readers=some(5000))
        ),
        Row("5,000 workers of the group, not 100", workers(100), workers(5000)),
        Row("10,000 in flight", Store(in_flight=10), Store(in_flight=some(10_000))),
        Row("10 million entries", Store(), Store(entries=some(10_000_000))),
    )


def measure(names: Sequence[str], rounds: int, scale: float = 1.0) -> Iterator[str]:
    """Lines to print, of the rows that have one of ``names`` in theirs."""
    yield f"{'':<36}{'messages a second, slower':<38}us of CPU a message, dearer"
    program = build()
    for row in rows(scale):
        if any(word in row.name for word in names) or not names:
            yield _compare(program, row, rounds, scale)


def _compare(program: Path, row: Row, rounds: int, scale: float) -> str:
    with ExitStack() as stack:
        runs = [_open(stack, program, store, scale) for store in (row.base, row.more)]
        found = [[run_one() for run_one in runs] for _ in range(rounds)]
    slower = [base.rate / more.rate for (base, _), (more, _) in found]
    dearer = [more_us / base_us for (_, base_us), (_, more_us) in found]
    rates = [statistics.median(r[at][0].rate for r in found) for at in (0, 1)]
    cpu_us = [statistics.median(r[at][1] for r in found) for at in (0, 1)]
    return (
        f"{row.name:<36}{rates[0]:>7.0f} {rates[1]:>7.0f} {_ratio(slower)}"
        f"{cpu_us[0]:>8.1f} {cpu_us[1]:>5.1f} {_ratio(dearer)}"
    )


def _ratio(found: Sequence[float]) -> str:
    median, low, high = statistics.median(found), min(found), max(found)
    return f"{median:>6.2f} ({low:.2f} to {high:.2f})"


def _open(
    stack: ExitStack, program: Path, store: Store, scale: float
) -> Callable[[], tuple[Measured, float]]:
    """A server with the store in it; the call loads it once, and also says how many
    microseconds of the server's CPU a message took."""
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    server = stack.enter_context(ServerProcess.start(directory, *_FLAGS))
    port, shape = server.port, store.shape
    shape = replace(shape, messages=max(int(shape.messages * scale), 100))
    if store.entries:
        filled = Shape("xadd", producers=4, pipeline=500, messages=store.entries)
        run(program, port, KEY, filled)
    with Wire(port) as wire:
        _make_groups(wire, store)
        _take(wire, store.in_flight)
    for reader in block(port, store.readers):
        stack.enter_context(reader)
    run(program, port, KEY, shape)  # not counted: consumers are made, caches fill
    wait_until_quiet(server, 2)

    def load() -> tuple[Measured, float]:
        before_s = server.cpu_s
        measured = run(program, port, KEY, shape)
        spent_s = max(server.cpu_s - before_s, _TICK_S)
        return measured, spent_s / shape.messages * 1e6

    return load


def _make_groups(wire: Wire, store: Store) -> None:
    keys = [KEY]
    if store.shape.mode == "work":
        keys = [f"{KEY}:{number}" for number in range(store.shape.streams)]
    names = ["g", *(f"other-{number}" for number in range(1, store.groups))]
    commands = [
        ("XGROUP", "CREATE", k, n, "$", "MKSTREAM") for k in keys for n in names
    ]
    call_all(wire, commands)


def _take(wire: Wire, entries: int) -> None:
    """They stay in flight: nobody acks them while it is measured."""
    poll = ("XREADGROUP", "GROUP", "g", "slow", "COUNT", 10, "STREAMS", KEY, ">")
    for _ in range(0, entries, 10):
        wire.call_many([("XADD", KEY, "*", "f", b"v" * 100)] * 10)
        wire.call(*poll)


def block(port: int, number: int) -> Sockets:
    """Clients that wait on keys of their own, for ever."""
    readers = []
    for at in range(number):
        reader = socket.create_connection((HOST, port))
        reader.sendall(b"XREAD BLOCK 0 STREAMS other:%d $\r\n" % at)
        readers.append(reader)
    return readers
