"""Commits that finish later, or not at all."""

from __future__ import annotations

import pytest

from felixresp.storage.base import Failure
from tests.storage.harness import MemoryHouse, small
from tests.support.memory_store import Deferred


@pytest.fixture
def house() -> MemoryHouse:
    house = MemoryHouse(small(), Deferred())
    house.open()
    return house


def test_a_deferred_commit_finishes_when_it_is_told_to(house: MemoryHouse) -> None:
    house.append()
    house.commit()
    house.append()
    house.commit()

    house.store.finish()

    assert house.durable == [1]


def test_a_commit_that_did_not_finish_is_lost(house: MemoryHouse) -> None:
    house.append(1)
    house.commit()
    house.append(1)
    house.commit()
    house.store.finish()

    found = house.crash()

    assert found.entries == 1


def test_a_late_commit_finishes_after_its_ticks() -> None:
    house = MemoryHouse(small(), Deferred(ticks=2))
    house.open()
    house.append()
    house.commit()

    early = house.tick(), list(house.durable)
    late = house.tick(), list(house.durable)

    assert early == (1, [])
    assert late == (None, [1])


def test_a_fenced_batch_is_not_kept(house: MemoryHouse) -> None:
    house.append()
    house.commit()

    house.store.fence()

    assert house.failures == [Failure.NOT_WRITTEN]
    assert house.crash().entries == 0


@pytest.mark.parametrize("kept", [True, False])
def test_a_batch_in_doubt_may_have_been_kept(house: MemoryHouse, kept: bool) -> None:
    house.append()
    house.commit()
    house.store.make_unknown(kept=kept)

    house.store.finish()

    assert house.failures == [Failure.IN_DOUBT]
    assert house.durable == []
    assert house.crash().entries == kept


def test_after_a_failure_the_store_opens_again() -> None:
    house = MemoryHouse(small(), Deferred())
    house.open()
    failures: list[Failure] = []
    house.append()
    house.commit()
    house.store.on_failure = failures.append
    house.store.fence()

    house.open()
    house.append()
    house.commit()
    house.finish()

    assert failures
    assert house.durable[-1] == 2
