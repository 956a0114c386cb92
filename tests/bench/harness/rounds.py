"""Servers under the same load, in turns.

All run all the time; each round loads one after the other, on a key of its own. What
counts are the ratios of single rounds: a slow disk or a busy machine hits all of one.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median

import felixresp
from tests.bench.harness.load import Measured, Shape, build, build_slow_disk, run
from tests.bench.harness.peers import Peer, peers
from tests.support.server_process import ADDRESS, ServerProcess
from tests.support.wire import Wire


@dataclass(frozen=True, slots=True)
class Side:
    """A server as it is started, and what it has on disk before it replies."""

    durable: str
    flags: tuple[str, ...] = ()
    peer: Peer | None = None
    is_plain: bool = False  # Runs as plain Python, even if the checkout is compiled.
    wheel: Path | None = None  # Runs from this wheel, in place of the checkout.

    def start(self, directory: Path, wrapper: Sequence[str] = ()) -> ServerProcess:
        directory.mkdir(exist_ok=True)
        if self is BOUND:
            command = [*wrapper, str(build("bound")), str(directory / "file")]
            return ServerProcess(command, ADDRESS)
        if self.peer:
            return self.peer.start(directory, *self.flags, wrapper=wrapper)
        if self.is_plain or self.wheel:
            if self.wheel:
                shutil.unpack_archive(self.wheel, directory, "zip")
            else:
                _copy_sources(directory)
            # `python -m` prefers the package in its working directory.
            wrapper = [*wrapper, "env", "-C", str(directory)]
            directory /= "data"
        return ServerProcess.start(directory, *self.flags, wrapper=wrapper)


def _copy_sources(directory: Path) -> None:
    """Copy the package there, without its compiled modules."""
    compiled = shutil.ignore_patterns("*.so")
    shutil.copytree(felixresp.__path__[0], directory / "felixresp", ignore=compiled)


FELIXRESP = Side("all but claims")
BOUND = Side("all")  # bound.c: what no server can be faster than


@dataclass(frozen=True, slots=True)
class Run:
    """What the clients saw of one server in one round, and what it took."""

    seen: Measured
    cpu_us: float  # a message


def peer_sides(durable: str = "all", *flags: str) -> list[Side]:
    return [Side(durable, flags, peer) for peer in peers()]


def best_peer[T](
    found: Sequence[T], cost: Callable[[T], float] = float
) -> tuple[str, T]:
    """Of a result for each peer, the one that costs least, with that peer's name."""
    peer, best = min(zip(peers(), found, strict=True), key=lambda pair: cost(pair[1]))
    return peer.name, best


def beside_faster_peer(ours: Sequence[float], *theirs: Sequence[float]) -> str:
    """Table cells for rates by round: the ratio, both rates, and the peer."""
    name, rates = best_peer(theirs, lambda rates: -median(rates))
    return f"{ratio(ours, rates)} | {median(ours):.0f} | {median(rates):.0f} | {name}"


def ratio(rates: Sequence[float], others: Sequence[float]) -> str:
    """The median of the rounds' ratios, and half their range."""
    found = [rate / other for rate, other in zip(rates, others, strict=True)]
    return f"{median(found):.2f} ±{(max(found) - min(found)) / 2:.2f}"


def rates(runs: Sequence[Run]) -> list[float]:
    return [run.seen.rate for run in runs]


@contextmanager
def running(
    sides: Sequence[Side], *, slow_disk: bool = False
) -> Iterator[list[ServerProcess]]:
    with tempfile.TemporaryDirectory() as name, ExitStack() as stack:
        wrapper = []
        if slow_disk:
            wrapper = ["env", f"LD_PRELOAD={build_slow_disk()}"]
        yield [
            stack.enter_context(side.start(Path(name, str(number)), wrapper))
            for number, side in enumerate(sides)
        ]


def in_turns(
    sides: Sequence[Side], shape: Shape, rounds: int, *, slow_disk: bool = False
) -> list[list[Run]]:
    """The runs of each side, round by round."""
    program = build()
    with running(sides, slow_disk=slow_disk) as servers:
        turns = [
            [_load(program, server, f"bench:{number}", shape) for server in servers]
            for number in range(rounds + 1)
        ]
    del turns[0]  # it warmed them up
    return [list(runs) for runs in zip(*turns, strict=True)]


def _load(program: Path, server: ServerProcess, key: str, shape: Shape) -> Run:
    with Wire(server.port) as wire:
        wire.call("XGROUP", "CREATE", key, "g", "0", "MKSTREAM")
        before_s = server.cpu_s
        seen = run(program, server.port, key, shape)
        used_s = server.cpu_s - before_s
        wire.call("SAVE")  # what it has put off must not fall into the others' runs
    os.sync()
    return Run(seen, used_s / seen.messages * 1e6)
