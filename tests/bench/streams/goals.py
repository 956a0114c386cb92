"""How fast felixresp is beside the faster peer: a row for each goal, as Markdown.

docs/internals/benchmarks.md says what the columns mean.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import median

from tests.bench.harness.load import Shape
from tests.bench.harness.peers import circumstances
from tests.bench.harness.rounds import (
    BOUND,
    FELIXRESP,
    Run,
    Side,
    best_peer,
    in_turns,
    peer_sides,
    rates,
    ratio,
)

ALWAYS = ("all",)  # the peers: what they have on disk, and their flags
EVERYSEC = ("1 s late", "--appendfsync", "everysec")
ENTRIES = Side("all")  # no group takes part
DURABLE = Side("all", ("--group-durable-claims=yes",))
MODE_REDIS = Side("all, mode redis", ("--group-mode=redis",))
LATE = Side("1 s late", ("--durability=interval 1000",))
PLAIN = replace(FELIXRESP, is_plain=True)
# Their goals are others than the row's, for plain Python and compiled.
OTHERS = {DURABLE: ("1.1", ""), MODE_REDIS: ("1.1", ""), LATE: ("", "1.15")}


@dataclass(frozen=True, slots=True)
class Goal:
    """Ratios to the faster peer's rate: for plain Python, and for a compiled core."""

    plain: float
    compiled: float
    shape: Shape
    ours: Sequence[Side] = (FELIXRESP,)
    peers: Sequence[str] = ALWAYS
    slow_disk: bool = False


def _xadd(producers: int, pipeline: int = 1) -> Shape:
    return Shape("xadd", producers, 0, pipeline=pipeline)


def _loop(producers: int, consumers: int, count: int = 10, pipeline: int = 1) -> Shape:
    return Shape("loop", producers, consumers, count, pipeline)


GOALS = {
    "XADD 1": Goal(0.95, 1.5, _xadd(1), [ENTRIES]),
    "XADD 50": Goal(1.0, 1.8, _xadd(50), [ENTRIES]),
    "XADD 200": Goal(1.0, 1.8, _xadd(200), [ENTRIES]),
    "XADD 50 pipelined": Goal(0.95, 2.5, _xadd(50, pipeline=16), [ENTRIES]),
    "loop 1/1": Goal(1.2, 1.8, _loop(1, 1)),
    "loop 10/4": Goal(1.5, 2.0, _loop(10, 4)),
    "loop 40/10": Goal(
        1.25, 2.0, _loop(40, 10), [FELIXRESP, DURABLE, MODE_REDIS, PLAIN]
    ),
    "loop 150/50": Goal(1.3, 2.2, _loop(150, 50)),
    "loop 40/10 pipelined": Goal(1.4, 4.0, _loop(40, 10, count=100, pipeline=16)),
    "loop 40/10 slow disk": Goal(1.1, 1.25, _loop(40, 10), slow_disk=True),
    "loop 150/50 everysec": Goal(1.0, 1.6, _loop(150, 50), [FELIXRESP, LATE], EVERYSEC),
}

_COLUMNS = (  # and how wide they are
    ("case", 20),
    ("on disk", 15),
    ("peer", 20),
    ("goal", 4),
    ("compiled", 8),
    ("bound", 5),
    ("ratio", 10),
    ("msgs/s", 6),
    ("peer", 6),
    ("XADD ms", 13),
    ("peer", 13),
    ("CPU us", 6),
    ("peer", 5),
    ("of bound", 8),
)


def measure(
    names: Sequence[str] = (),
    *,
    rounds: int = 5,
    messages: int = 50_000,
    wheel: Path | None = None,
) -> Iterator[str]:
    """Lines of the table, each as soon as it is known."""
    yield f"{circumstances()}, {rounds} rounds of up to {messages} messages:"
    yield ""
    yield _row([title for title, _ in _COLUMNS])
    yield _row(["-" * width for _, width in _COLUMNS])
    for name in names or GOALS:
        goal = GOALS[name]
        shape = replace(goal.shape, messages=_share(goal.shape, messages))
        peers = peer_sides(*goal.peers)
        builds = [*goal.ours, *([replace(goal.ours[0], wheel=wheel)] if wheel else [])]
        sides = [*peers, BOUND, *builds]
        found = in_turns(sides, shape, rounds, slow_disk=goal.slow_disk)
        peer, theirs = best_peer(found[: len(peers)], lambda runs: -median(rates(runs)))
        bound, *ours = found[len(peers) :]
        most = f"{median(_ratios(bound, theirs)):.2f}"
        for side, runs in zip(builds, ours, strict=True):
            targets = OTHERS.get(side, (f"{goal.plain}", f"{goal.compiled}"))
            durable = [side.durable, f"{peer}: {goal.peers[0]}"]
            part = f"{median(_ratios(runs, bound)):.2f}"
            case = f"{name}, plain" if side.is_plain else name
            case += ", wheel" if side.wheel else ""
            yield _row([case, *durable, *targets, most, *_compared(runs, theirs), part])


def _share(shape: Shape, messages: int) -> int:
    """Few clients get fewer messages: theirs wait for the disk one by one."""
    return max(messages * min(shape.producers, 40) // 40, messages // 10)


def _compared(ours: Sequence[Run], theirs: Sequence[Run]) -> list[str]:
    cells = [ratio(rates(ours), rates(theirs))]
    cells += [f"{median(run.seen.rate for run in runs):.0f}" for runs in (ours, theirs)]
    cells += [_latencies(runs) for runs in (ours, theirs)]
    cells += [f"{median(run.cpu_us for run in runs):.1f}" for runs in (ours, theirs)]
    return cells


def _ratios(ours: Sequence[Run], theirs: Sequence[Run]) -> list[float]:
    """Of the rates, round by round."""
    return [
        run.seen.rate / other.seen.rate for run, other in zip(ours, theirs, strict=True)
    ]


def _latencies(runs: Sequence[Run]) -> str:
    """p50 / p99 / p99.9"""
    seen = [run.seen for run in runs]
    found_us = (
        median(each.add_p50_us for each in seen),
        median(each.add_p99_us for each in seen),
        median(each.add_p999_us for each in seen),
    )
    return "/".join(_short(us / 1000) for us in found_us)


def _short(number: float) -> str:
    return f"{number:.{2 if number < 1 else 1 if number < 10 else 0}f}"


def _row(cells: Sequence[str]) -> str:
    widths = [width for _, width in _COLUMNS]
    return f"| {' | '.join(map(str.ljust, cells, widths, strict=False))} |"
