"""What CLAIM takes over, in which order, and what looking for it costs."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any, SupportsIndex

import pytest

from felixresp.engine.due import NEVER
from felixresp.engine.groups.idle import longest_idle
from felixresp.engine.groups.poll import idle_since
from felixresp.engine.groups.settle import FAIL
from tests.scenarios.world import World

LONG_MS = 10**6  # no claim lapses while these tests run


def leased(entries: int) -> World:
    return World(entries, group_visibility_timeout_ms=LONG_MS)


def redis(entries: int) -> World:
    return World(entries, group_mode="redis")


def order(world: World) -> list[int]:
    return [id_ >> 64 for id_ in longest_idle(world.group, NEVER)]


@pytest.mark.parametrize("known", [False, True])
@pytest.mark.parametrize("make", [leased, redis])
def test_claims_are_in_the_order_of_their_hand_outs(
    make: Callable[[int], World], known: bool
) -> None:
    world = make(6)
    if known:  # the order is kept from the first CLAIM on, or made now
        order(world)
    world.poll(b"alice", 3)
    world.claim(b"bob", 2)
    world.poll(b"alice", 2)
    world.claim(b"bob", 1)
    world.ack(4)

    assert order(world) == [3, 2, 5, 1]


@pytest.mark.parametrize("known", [False, True])
def test_in_mode_redis_what_was_given_back_comes_first_as_it_was_given(
    known: bool,
) -> None:
    world = redis(4)
    world.poll(b"alice")
    if known:
        order(world)

    for number in (3, 1):
        world.nack(number, mode=FAIL)

    assert order(world) == [3, 1, 2, 4]


def test_a_claim_made_with_an_idle_time_takes_its_place() -> None:
    world = leased(3)
    world.at(100)
    world.poll(b"alice", 2)
    order(world)
    world.at(200)
    world.poll(b"alice", 1)

    world.claim(b"bob", 2, idle_ms=150)

    assert order(world) == [2, 1, 3]
    assert idle_since(world.group, no_ack=False) == 50


def test_an_extended_claim_is_idle_anew() -> None:
    world = leased(2)
    world.poll(b"alice", 1)
    world.at(10)
    world.poll(b"alice", 1)
    assert order(world) == [1, 2]
    world.at(20)

    world.extend(world.receipt(1), LONG_MS)

    assert order(world) == [2, 1]
    assert world.poll(b"bob", min_idle_ms=10) == [2]


def test_to_redis_an_entry_that_is_gone_stays_pending_and_is_passed_over() -> None:
    world = redis(3)
    world.poll(b"alice")
    world.delete(1)
    world.at(10)

    assert world.poll(b"bob", min_idle_ms=10) == [2, 3]

    assert world.group.pending.keys() == {1 << 64, 2 << 64, 3 << 64}
    assert order(world) == [2, 3]


def test_hand_outs_that_are_over_are_forgotten() -> None:
    world = leased(500)

    for _ in range(500):
        world.ack(*world.poll(count=1, min_idle_ms=10))

    assert world.group.idle_order is not None
    assert len(world.group.idle_order.held.handouts) < 50


def test_where_no_claim_can_be_taken_there_is_none_to_wait_for() -> None:
    world = World(2, group_max_in_flight=1)
    assert idle_since(world.group, no_ack=False) is None
    world.poll(b"alice")

    assert idle_since(world.group, no_ack=False) is None
    assert idle_since(world.group, no_ack=True) == 0
    world.pause()
    assert idle_since(world.group, no_ack=True) is None


def test_claims_that_noack_finishes_make_room_under_the_cap() -> None:
    world = World(2, group_max_in_flight=1)
    world.poll(b"alice")
    assert world.poll(b"bob") == []
    world.changes()

    assert world.poll(b"carol", 1, no_ack=True, min_idle_ms=0) == [1]

    assert world.woken()
    assert world.poll(b"bob") == [2]


@pytest.mark.parametrize("batch", [1, 4000])
@pytest.mark.parametrize("make", [leased, redis])
@pytest.mark.slow
def test_taking_claims_one_by_one_costs_the_same_for_each(
    make: Callable[[int], World], batch: int
) -> None:
    """However many there are, and whether they were handed out at once or not."""
    costs = []
    for entries in (1000, 4000):
        world = make(entries)
        while world.poll(b"alice", batch):
            pass
        world.at(10)
        calls = 0

        def count(_frame: object, event: str, _arg: object) -> None:
            nonlocal calls
            calls += event == "call"

        sys.setprofile(count)
        try:
            for number in range(1, entries // 2):
                assert world.poll(b"bob", 1, min_idle_ms=10) == [number]
        finally:
            sys.setprofile(None)
        costs.append(calls / entries)

    assert costs[1] < 1.2 * costs[0]


class Moved(list[int]):
    """Times in order, and how many were moved when others were put in between."""

    times = 0

    def insert(self, at: SupportsIndex, since_ms: int) -> None:
        self.times += len(self) - int(at)
        super().insert(at, since_ms)

    def __setitem__(self, at: Any, times: Any) -> None:
        self.times += len(self) - at.indices(len(self))[0]
        super().__setitem__(at, times)


def test_claims_that_are_set_back_together_do_not_move_each_other() -> None:
    world = leased(1001)
    world.at(5000)
    for _ in range(1001):
        world.poll(count=1)
    assert order(world) == [*range(1, 1002)]
    assert world.group.idle_order is not None
    moved = world.group.idle_order.held.times = Moved([5000] * 1001)

    world.claim(b"alice", *range(1001, 1, -1), idle_ms=3000)

    assert order(world) == [*range(1001, 1, -1), 1]
    assert moved.times < 1000 * 20
