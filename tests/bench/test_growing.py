"""Smoke tests: each benchmark runs at a tiny size; numbers are not looked at."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest

from tests.bench.collections import rates, sizes
from tests.bench.operations import backup, backup_pause, copy_pause, growth, recovery
from tests.bench.soak import run as soak
from tests.bench.streams import (
    crowd,
    drain,
    footprint,
    idle,
    large,
    memory,
    scaling,
    scheduling,
    suspended,
)
from tests.bench.tasks import coroutines, outbox
from tests.support.needs import REFERENCE_REDIS, needs

pytestmark = [needs("gcc", REFERENCE_REDIS), pytest.mark.long]

# fmt: off
RUNS: dict[str, Callable[[], Iterator[str]]] = {
    "scaling": lambda: scaling.measure(["100 streams", "readers"], 1, 0.002),
    "backup": lambda: backup.measure(2000, 1),
    "backup-pause": lambda: backup_pause.measure([1000], 1, None),
    "copy": lambda: copy_pause.measure(0.0005),
    "coroutines": lambda: coroutines.measure(1, 80),
    "crowd": lambda: crowd.measure(3, 2, 1),
    "crowd of redis": lambda: crowd.measure(3, 2, 1, redis=True),
    "drain": lambda: drain.compare(2000, 1, 2, 100),
    "footprint": lambda: footprint.measure([500], 100_000),
    "growth": lambda: growth.measure((), 0.001),
    "idle": lambda: idle.measure(5, 5, 0.01, wait_s=0),
    "suspended": lambda: suspended.measure(150, 2, 0.01),
    "large": lambda: large.compare([100_000], 200_000),
    "memory": lambda: memory.table([2000]),
    "outbox": lambda: outbox.measure(600, 2),
    "recovery": lambda: recovery.measure([100_000]),
    "lanes": lambda: scheduling.loop_rates(1, 100),
    "lateness": lambda: scheduling.lateness(3),
    "scheduled": lambda: scheduling.sizes([300]),
    "types": lambda: rates.measure(1, 60),
    "members": lambda: sizes.many_members(300, ["sorted set"]),
    "keys": lambda: sizes.many_keys(300),
    "list": lambda: sizes.long_list(2000),
}
# fmt: on


@pytest.mark.parametrize("name", RUNS)
def test_it_runs_to_its_end(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backup, "_LOAD", replace(backup._LOAD, messages=200))
    monkeypatch.setattr(copy_pause, "_ROWS", copy_pause._ROWS[-1:])
    monkeypatch.setattr(growth, "_SECOND_S", 0.01)
    monkeypatch.setattr(growth, "_ROUNDS", 1)

    assert list(RUNS[name]())


@needs("initdb")
def test_the_soak_runs_to_its_end() -> None:
    assert list(soak.measure(minutes=0))
