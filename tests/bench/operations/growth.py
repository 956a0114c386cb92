"""The server's CPU for one operation, at some size and at ten times that size."""

from __future__ import annotations

import resource
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import count, islice, repeat
from pathlib import Path
from random import Random
from statistics import median

from tests.bench.harness.peers import circumstances, peers
from tests.bench.harness.process import info_number
from tests.bench.harness.requests import Command, call_all
from tests.bench.streams.scaling import block
from tests.support.server_process import ServerProcess
from tests.support.waiting import until
from tests.support.wire import Wire, entry_ids

Costs = Iterator[tuple[str, float]]  # The name of each row, and its microseconds.

_ROUNDS = 5
_WRITES = 200  # In a round.
_SECOND_S = 1.0
_ADD = "for i = ARGV[1], ARGV[2] do redis.call('XADD', KEYS[1], i .. '-1', 'f', 1) end"


@dataclass(frozen=True, slots=True)
class Meter:
    server: ServerProcess
    wire: Wire
    is_ours: bool

    def cpu_us(self) -> float:
        """From Linux's CPU clock of the process: /proc counts in steps of 10 ms."""
        return time.clock_gettime(~self.server.pid << 3 | 2) * 1e6

    def spent_us(self, commands: Sequence[Command]) -> float:
        before = self.cpu_us()
        self.wire.call_many(commands)
        return self.cpu_us() - before

    def each_us(self, commands: Iterator[Command], at_once: int = _WRITES) -> float:
        """The cost of one command, in the median of some pipelines."""
        rounds = [self.spent_us([*islice(commands, at_once)]) for _ in range(_ROUNDS)]
        return median(rounds) / at_once

    def lines(self, *lines: str, at_once: int = _WRITES) -> Costs:
        for line in lines:
            yield f"`{line}`", self.each_us(repeat(line.split()), at_once)

    def fill(self, commands: Iterable[Command], at_once: int = 1000) -> None:
        """Ends with a checkpoint, so that none falls into a measurement."""
        call_all(self.wire, commands, at_once)
        if self.is_ours:
            self.wire.call("SAVE")

    def add_entries(self, entries: int) -> None:
        """To the stream q, with the IDs 1-1, 2-1 and so on."""
        spans = [(at + 1, min(at + 1000, entries)) for at in range(0, entries, 1000)]
        self.fill([("EVAL", _ADD, 1, "q", *span) for span in spans], 1)


def _create(group: str = "g", key: str = "q") -> Command:
    return "XGROUP", "CREATE", key, group, 0, "MKSTREAM"


def _read(group: str, consumer: str, entries: int, key: str = "q") -> Command:
    return "XREADGROUP", "GROUP", group, consumer, "COUNT", entries, "STREAMS", key, ">"


def _acked(meter: Meter, size: int) -> Costs:
    """All groups acknowledge each entry, in a random order."""
    groups, random = [f"g{number}" for number in range(size)], Random(0)
    per_round = _WRITES // size + 1
    entries, ids = 3 * _ROUNDS * per_round, count(1)
    meter.add_entries(entries)
    meter.fill([*map(_create, groups), *(_read(g, "c", entries) for g in groups)])
    for name, lines in {
        "`XACKDEL ACKED`": ["XACKDEL q {0} ACKED IDS 1 {1}-1"],
        "`XACK`, `XDELEX ACKED`": ["XACK q {0} {1}-1", "XDELEX q ACKED IDS 1 {1}-1"],
        "`XACK`, `XTRIM ACKED`": ["XACK q {0} {1}-1", "XTRIM q MAXLEN 0 ACKED"],
    }.items():
        commands = (
            line.format(group, id_).split()
            for id_ in ids
            for group in random.sample(groups, size)
            for line in lines
        )
        yield name, meter.each_us(commands, per_round * size * len(lines)) * len(lines)


def _unread(meter: Meter, size: int) -> Costs:
    line = "XADD q MAXLEN 100 * f 1"
    meter.fill(_create(f"g{number}") for number in range(size))
    meter.fill([line.split()] * (_ROUNDS + 1) * _WRITES)
    yield from meter.lines(line)


def _nodes(meter: Meter, size: int) -> Costs:
    """Each command drops a node."""
    meter.wire.call("CONFIG", "SET", "stream-node-max-entries", 1)
    meter.add_entries(size + _ROUNDS * _WRITES)
    ids = (f"{number}-1" for number in count(1))
    yield "`XDEL` of the oldest", meter.each_us(("XDEL", "q", id_) for id_ in ids)
    adds = (("XADD", "q", "MINID", id_, "*", "f", 1) for id_ in ids)
    yield "`XADD MINID`", meter.each_us(adds)
    for sign in "=~":
        add = "XADD", "q", "MAXLEN", sign, size, "*", "f", 1
        yield f"`XADD MAXLEN {sign}`", meter.each_us(repeat(add))


def _clients(meter: Meter, size: int) -> Costs:
    with ExitStack() as stack:
        for reader in block(meter.server.port, size):
            stack.enter_context(reader)
        until(lambda: info_number(meter.wire, "clients", "blocked_clients") == size)
        yield from meter.lines("INFO", at_once=5)
        costs = []
        for _ in range(3):
            time.sleep(_SECOND_S)
            costs.append(meter.spent_us([["INFO"]]))
        yield "`INFO` after a second's rest", median(costs)


def _expiring(meter: Meter, size: int) -> Costs:
    """Older consumers expire during six seconds, of which the last three count."""
    create = "XGROUP", "CREATECONSUMER", "q", "g"
    meter.fill([_create()])
    began = time.monotonic()
    for number in range(26):
        meter.wire.call(*create, f"old-{number}")
        time.sleep(_SECOND_S / 4)
    meter.fill((*create, f"new-{number}") for number in range(size))
    expiry_ms = int((time.monotonic() - began) * 1000)
    meter.wire.call("CONFIG", "SET", "group-consumer-expiry-ms", expiry_ms)
    time.sleep(3 * _SECOND_S)
    before = meter.cpu_us()
    time.sleep(3 * _SECOND_S)
    yield "a second in which four expire", (meter.cpu_us() - before) / 3


def _pending(meter: Meter, size: int) -> Costs:
    """Ten consumers have read in turns."""
    meter.wire.call(*_create())
    if meter.is_ours:
        meter.wire.call("XGROUP", "CONFIG", "SET", "q", "g", "mode", "redis")
    meter.add_entries(size)
    meter.fill(_read("g", f"c{turn % 10}", 10) for turn in range(size // 10))
    pages = "XPENDING q g - + 10 c3", "XREADGROUP GROUP g c3 COUNT 10 STREAMS q 0"
    yield from meter.lines(*pages, "XPENDING q g", "XINFO CONSUMERS q g", at_once=5)


def _reasons(meter: Meter, size: int) -> Costs:
    """The reasons differ in a number, and have ten patterns."""
    meter.wire.call(*_create())
    meter.wire.call("XGROUP", "CONFIG", "SET", "q", "g", "max-dead-letters", 2 * size)
    meter.add_entries(size)
    reasons = (f"{'ABCDEFGHIJ'[n % 10]}Error: no order {n}" for n in count())
    nack = "XNACK", "q", "g", "FATAL", "IDS", 1
    while ids := entry_ids(meter.wire.call(*_read("g", "c", 1000))):
        call_all(meter.wire, [(*nack, id_, "REASON", next(reasons)) for id_ in ids])
    meter.fill([])
    yield from meter.lines("XDLQ REASONS q g BYPATTERN COUNT 1000", at_once=1)


def _results(meter: Meter, size: int) -> Costs:
    keys = (f"{{default}}:result:{number:032x}" for number in range(size))
    meter.fill(("SET", key, '{"status": "SUCCESSFUL"}', "EX", 3600) for key in keys)
    if meter.is_ours:
        yield from meter.lines("XOVERVIEW LISTS", at_once=1)
    steps, before = [], meter.cpu_us()
    for step in range(_ROUNDS * _WRITES):
        names = [f"reply:{step}:{number}" for number in range(10)]
        meter.wire.call_many([each for key in names for each in _short_life(key)])
        after = meter.cpu_us()  # What the server does between the steps counts too.
        steps.append(after - before)
        before = after
    yield "the slowest step of ten short-lived streams", max(steps)


def _short_life(key: str) -> Sequence[Command]:
    add, ack = ("XADD", key, "1-1", "f", 1), ("XACK", key, "g", "1-1")
    return _create("g", key), add, _read("g", "c", 1, key), ack, ("DEL", key)


@dataclass(frozen=True, slots=True)
class Shape:
    costs: Callable[[Meter, int], Costs]
    size: int
    unit: str
    on_redis: bool = True


SHAPES: Mapping[str, Shape] = {
    "acked": Shape(_acked, 20, "groups"),
    "unread": Shape(_unread, 20, "groups that do not read"),
    "nodes": Shape(_nodes, 50_000, "nodes"),
    "clients": Shape(_clients, 500, "blocked clients"),
    "expiring": Shape(_expiring, 8640, "consumers", on_redis=False),
    "pending": Shape(_pending, 20_000, "pending entries"),
    "reasons": Shape(_reasons, 5000, "distinct reasons", on_redis=False),
    "results": Shape(_results, 20_000, "results"),
}


def measure(only: Sequence[str], scale: float) -> Iterator[str]:
    """Lines to print."""
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    yield f"{circumstances()}; the server's CPU in microseconds:"
    yield ""
    yield "| operation | N | at N | at 10 N | ratio | Redis at N | at 10 N | ratio |"
    yield "|---" * 8 + "|"
    for name in only or SHAPES:
        shape = SHAPES[name]
        size = max(int(shape.size * scale), 1)
        ours = _cells(shape, size, is_ours=True)
        theirs = _cells(shape, size, is_ours=False) if shape.on_redis else {}
        for row, cells in ours.items():
            beside = theirs.get(row, "- | - | -")
            yield f"| {row} | {size:,} {shape.unit} | {cells} | {beside} |"


def _cells(shape: Shape, size: int, *, is_ours: bool) -> Mapping[str, str]:
    small, large = (_costs(shape, n, is_ours=is_ours) for n in (size, 10 * size))
    return {
        row: f"{cost:,.0f} | {large[row]:,.0f} | {large[row] / max(cost, 0.1):.1f}"
        for row, cost in small.items()
    }


def _costs(shape: Shape, size: int, *, is_ours: bool) -> Mapping[str, float]:
    with tempfile.TemporaryDirectory() as name:
        if is_ours:  # A thread prepares the journal, and its CPU would count.
            server = ServerProcess.start(Path(name), "--journal-segment-bytes", "4mb")
        else:
            server = peers()[0].start(Path(name))
        with server, Wire(server.port) as wire:
            return dict(shape.costs(Meter(server, wire, is_ours), size))
