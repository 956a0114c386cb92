"""What measures growth runs, on tiny budgets; numbers are not looked at."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from tests.bench import (
    backup,
    crowd,
    drain,
    footprint,
    idle,
    large,
    memory,
    recovery,
    scaling,
)
from tests.needs import needs

pytestmark = needs("gcc", "redis-server")

# fmt: off
RUNS: dict[str, Callable[[], Iterator[str]]] = {
    "scaling": lambda: scaling.measure(["100 streams", "readers"], 1, 0.002),
    "backup": lambda: backup.measure(2000, 1),
    "crowd": lambda: crowd.measure(3, 2, 1),
    "crowd of redis": lambda: crowd.measure(3, 2, 1, redis=True),
    "drain": lambda: drain.compare(2000, 1, 2, 100),
    "footprint": lambda: footprint.measure([500], 100_000),
    "idle": lambda: idle.measure(5, 5, 0.01, wait_s=0),
    "large": lambda: large.compare([100_000], 200_000),
    "memory": lambda: memory.table([2000]),
    "recovery": lambda: recovery.measure([100_000]),
}
# fmt: on


@pytest.mark.parametrize("name", RUNS)
def test_it_runs_to_its_end(name: str) -> None:
    assert list(RUNS[name]())
