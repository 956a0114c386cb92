"""How many objects Python's search for lost ones looks at: nobody is served then."""

from __future__ import annotations

import gc
from collections.abc import Iterator, Mapping
from weakref import ref

import pytest

from felixresp.system.gc_tuning import GCTuner, collect_if_overdue

pytestmark = pytest.mark.slow(everywhere=True)


class Ring:
    """It holds itself, so only a search finds that it is lost."""

    def __init__(self) -> None:
        self.itself = self


class Searches:
    """What each search beyond the youngest would have looked at."""

    def __init__(self) -> None:
        self.looked_at: list[int] = []

    def note(self, phase: str, info: Mapping[str, int]) -> None:
        if phase == "start" and info["generation"]:
            ages = range(3)
            self.looked_at.append(sum(len(gc.get_objects(age)) for age in ages))


@pytest.fixture
def searches() -> Iterator[Searches]:
    thresholds = gc.get_threshold()
    found = Searches()
    collector = GCTuner()
    collector.start()
    gc.callbacks.append(found.note)
    yield found
    gc.callbacks.remove(found.note)
    collector.stop()
    gc.set_threshold(*thresholds)


def test_a_search_looks_at_what_is_new_however_much_there_is(
    searches: Searches,
) -> None:
    kept = [[number] for number in range(1_000_000)]

    assert len(searches.looked_at) > 5
    assert max(searches.looked_at) < len(kept) // 5


def test_new_objects_do_not_pile_up_while_old_ones_are_freed(
    searches: Searches,
) -> None:
    kept = [{number} for number in range(100_000)]
    gc.collect()
    searches.looked_at.clear()

    for number in range(len(kept)):
        kept[number] = {number}
        if number % 5000 == 0:
            collect_if_overdue()

    assert max(searches.looked_at) < len(kept) // 5
    assert len(gc.get_objects(0)) < len(kept) // 5


@pytest.mark.usefixtures("searches")
def test_dead_cycles_are_not_frozen() -> None:
    rings = [ref(Ring()) for _ in range(50_000)]
    gc.collect()

    # A collection may come while one is being made.
    assert sum(ring() is not None for ring in rings) < len(rings) // 100


@pytest.mark.usefixtures("searches")
def test_a_cycle_is_found_only_while_it_is_new() -> None:
    ring = Ring()
    old, new = ref(ring), ref(Ring())
    gc.collect()
    del ring
    gc.collect()

    assert (old() is None, new() is None) == (False, True)
