"""What a group learns from its workers, beyond what the scenarios tell."""

from __future__ import annotations

import pytest

from felixresp.engine.groups.lapses import expire
from tests.scenarios.world import VISIBILITY_MS, World


def learned(world: World, min_idle_ms: int) -> int:
    """After a worker looked for what is idle for so long."""
    world.autoclaim(b"alice", min_idle_ms)
    return world.group.learned_visibility_ms


def working(**settings: int | str) -> World:
    world = World(entries=1, **settings)
    world.poll(b"alice")
    return world


def test_nothing_is_learned_from_a_shorter_one_or_when_it_is_switched_off() -> None:
    world = working(group_learn_visibility="no")
    assert learned(world, 600_000) == 0
    world.settings.group_learn_visibility = "yes"

    assert learned(world, VISIBILITY_MS) == 0


@pytest.mark.slow
def test_ever_longer_min_idle_times_are_learned_in_few_steps() -> None:
    """Each step takes a change."""
    world = working(group_max_visibility_ms=100_000)
    world.changes()

    steps = {learned(world, ms) for ms in range(1001, 120_000)}

    assert len(steps) < 60
    assert min(steps) == 1001
    assert max(steps) > 100_000 * 7 // 8


def test_what_is_learned_is_capped() -> None:
    assert learned(working(group_max_visibility_ms=5000), 600_000) == 5000


def test_what_was_learned_is_forgotten_when_learning_is_switched_off() -> None:
    world = working()
    learned(world, 600_000)
    world.configure(visibility_timeout_ms=2000)
    assert world.group.learned_visibility_ms == 600_000

    world.configure(learn_visibility="no")
    world.crash()

    assert world.group.learned_visibility_ms == 0


def test_what_a_consumer_asked_for_is_forgotten_with_it() -> None:
    world = working()
    learned(world, 600_000)

    world.remove_consumer(b"alice")

    assert world.group.learned_visibility_ms == 0


def test_a_claim_with_a_time_of_its_own_does_not_go_on() -> None:
    world = World(entries=1)
    world.poll(b"alice", client=7, visibility_ms=300)
    world.autoclaim(b"alice", 600_000, client=7)

    world.run_to(300)

    assert world.owed == [1]


def test_a_consumers_own_patience_counts_before_the_group_learned_it() -> None:
    world = World(entries=1)
    world.autoclaim(b"alice", 600_000, client=7)  # it looks first, and reads then
    world.poll(b"alice", client=7)
    assert world.group.learned_visibility_ms == 0

    world.run_to(599_999)
    assert world.owed == []
    world.run_to(600_000)
    assert world.owed == [1]


def test_a_heartbeat_gives_the_whole_learned_time_again() -> None:
    world = World(entries=1)
    world.poll(b"alice", client=7)
    world.autoclaim(b"alice", 600_000, client=7)
    world.run_to(500_000)

    assert world.claim(b"alice", 1, just_id=True, client=7) == [1]

    world.run_to(1_099_999)
    assert world.owed == []


@pytest.mark.slow(everywhere=True)
def test_a_worker_with_very_many_claims_is_given_up_a_thousand_at_a_time() -> None:
    """Nobody else waits for it, neither when it goes nor when its time is over."""
    world = World(entries=2500, group_visibility_timeout_ms=30_000)
    for _ in range(2500):
        world.poll(b"alice", count=1, client=7)
    world.run_to(2000)
    world.changes()

    world.detach(7)
    assert world.changes() == []
    world.at(12_000)

    owed = []
    for _ in range(3):
        expire(world.group, world.now_ms)
        owed.append(len(world.owed))
    assert owed == [1000, 2000, 2500]


def test_who_comes_back_is_not_given_up() -> None:
    world = World(entries=1, group_visibility_timeout_ms=30_000)
    world.poll(b"alice", client=7)
    world.run_to(2000)
    world.detach(7)
    world.run_to(11_999)

    world.poll(b"alice", client=8)

    assert world.group.next_deadline() == 30_000
