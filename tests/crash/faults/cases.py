"""A case is one fault at one point. These functions choose which cases run."""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from tests.crash.faults.phases import PHASES
from tests.crash.faults.points import Point

FAULTS = {
    "cut": "close the connection",
    "silence": "black-hole the connection for good",
    "freeze": "SIGSTOP the server and delay the message, until another server serves",
    "silence-all": "black-hole all open connections of the server for good",
    "partition": "the same, and new ones too until another server serves",
}


class Case(NamedTuple):
    point: Point
    fault: str

    @property
    def name(self) -> str:
        return f"{self.point.name}/{self.fault}"


def every_fault(points: Iterable[Point]) -> list[Case]:
    return [Case(point, fault) for point in points for fault in FAULTS]


def one_fault_each(points: Iterable[Point], seed: int) -> list[Case]:
    """The messages of a statement take the faults in turn. The next seed shifts them by
    one, so as many seeds as there are faults cover every case."""
    faults, cases = list(FAULTS), []
    turns: Counter[str] = Counter()
    for point in points:
        execution = point._replace(kind="").name
        turns[execution] += 1
        turn = _hash(execution) + turns[execution] + seed
        cases.append(Case(point, faults[turn % len(faults)]))
    return cases


def sample(cases: Iterable[Case], size: int, seed: int) -> list[Case]:
    """Spread evenly over phases and faults. The choice goes by each case's name, so it
    hardly changes when a recording has a point more or less."""
    drawn: Counter[tuple[int, int]] = Counter()
    ranked = []
    for case in sorted(cases, key=lambda case: _hash(f"{seed} {case.name}")):
        phase = list(PHASES).index(case.point.phase)
        shift = (list(FAULTS).index(case.fault) + phase + seed) % len(FAULTS)
        drawn[shift, phase] += 1
        ranked.append((drawn[shift, phase], shift, phase, case))
    return [case for *_, case in sorted(ranked)[:size]]


def _hash(text: str) -> int:
    return int.from_bytes(hashlib.sha256(text.encode()).digest())
