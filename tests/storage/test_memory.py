"""Commits that finish later, or not at all."""

from __future__ import annotations

import pytest

from felixresp.storage.base import Failure
from tests.storage.harness import MemoryHarness, small
from tests.support.memory_store import Deferred


@pytest.fixture
def harness() -> MemoryHarness:
    harness = MemoryHarness(small(), Deferred())
    harness.open()
    return harness


def test_a_deferred_commit_finishes_when_it_is_told_to(harness: MemoryHarness) -> None:
    harness.append()
    harness.commit()
    harness.append()
    harness.commit()

    harness.store.finish()

    assert harness.durable == [1]


def test_a_commit_that_did_not_finish_is_lost(harness: MemoryHarness) -> None:
    harness.append(1)
    harness.commit()
    harness.append(1)
    harness.commit()
    harness.store.finish()

    found = harness.crash()

    assert found.entries == 1


def test_a_late_commit_finishes_after_its_ticks() -> None:
    harness = MemoryHarness(small(), Deferred(ticks=2))
    harness.open()
    harness.append()
    harness.commit()

    early = harness.tick(), list(harness.durable)
    late = harness.tick(), list(harness.durable)

    assert early == (1, [])
    assert late == (None, [1])


def test_a_fenced_batch_is_not_kept(harness: MemoryHarness) -> None:
    harness.append()
    harness.commit()

    harness.store.fence()

    assert harness.failures == [Failure.NOT_WRITTEN]
    assert harness.crash().entries == 0


@pytest.mark.parametrize("kept", [True, False])
def test_a_batch_in_doubt_may_have_been_kept(
    harness: MemoryHarness, kept: bool
) -> None:
    harness.append()
    harness.commit()
    harness.store.make_unknown(kept=kept)

    harness.store.finish()

    assert harness.failures == [Failure.IN_DOUBT]
    assert harness.durable == []
    assert harness.crash().entries == kept


def test_after_a_failure_the_store_opens_again() -> None:
    harness = MemoryHarness(small(), Deferred())
    harness.open()
    failures: list[Failure] = []
    harness.append()
    harness.commit()
    harness.store.on_failure = failures.append
    harness.store.fence()

    harness.open()
    harness.append()
    harness.commit()
    harness.finish()

    assert failures
    assert harness.durable[-1] == 2
