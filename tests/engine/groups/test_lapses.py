"""How claims end by themselves, beyond what the scenarios tell."""

from __future__ import annotations

import dataclasses

import pytest

from felixresp.engine.changes import Died, Ready
from felixresp.engine.errors import NotResident
from felixresp.engine.groups.lapses import expire
from felixresp.engine.groups.settle import ack
from tests.scenarios.world import VISIBILITY_MS, World


def test_claims_on_evicted_entries_lapse_once_their_nodes_are_back() -> None:
    world = World(entries=5, stream_node_max_entries=2)
    world.poll()
    world.stream.delete([4 << 64])  # now any entry up to it may be gone
    store = world.evict()
    world.at(VISIBILITY_MS)
    world.changes()

    with pytest.raises(NotResident) as missing:
        world.fire_timer()
    assert world.changes() == []
    assert world.group.next_deadline() == VISIBILITY_MS
    for node in missing.value.nodes:
        world.keyspace.ledger.cache.load(node, *store[node])
    world.fire_timer()

    assert world.owed == [1, 2, 3, 5]
    assert world.group.activity.skipped == 1


def test_lapses_need_no_node_where_nothing_was_deleted() -> None:
    world = World(entries=50, stream_node_max_entries=2)
    world.poll()
    world.evict()

    world.lapse()

    assert len(world.owed) == 50


def test_at_most_about_a_thousand_claims_lapse_in_one_call() -> None:
    world = World(entries=1500)
    for _ in range(15):
        world.poll(count=100)
    world.at(VISIBILITY_MS)

    expire(world.group, world.now_ms)
    assert len(world.owed) == 1000
    expire(world.group, world.now_ms)

    assert len(world.owed) == 1500


def test_claims_of_one_large_handout_lapse_in_slices_too() -> None:
    world = World(entries=2500, group_max_poll_entries=2500)
    world.poll(count=2500)
    world.at(VISIBILITY_MS)
    owed = []
    while world.group.next_deadline() is not None:
        world.changes()
        expire(world.group, world.now_ms)
        owed.append(sum(len(change.ids) for change in world.changes()))

    assert owed == [1000, 1000, 500]
    assert len(world.owed) == 2500


def test_a_slice_passes_over_what_was_settled_meanwhile() -> None:
    world = World(entries=2500, group_max_poll_entries=2500)
    world.poll(count=2500)
    world.at(VISIBILITY_MS)
    expire(world.group, world.now_ms)
    ack(world.group, [id_ << 64 for id_ in range(1, 2001)])

    expire(world.group, world.now_ms)

    assert world.owed == list(range(2001, 2501))
    assert world.group.next_deadline() is None


def test_claims_of_one_large_handout_go_on_in_slices() -> None:
    world = World(
        entries=2500,
        group_max_poll_entries=2500,
        group_claims_follow="connection",
    )
    world.poll(count=2500, client=7)
    world.at(VISIBILITY_MS)
    world.changes()
    expire(world.group, world.now_ms)
    assert [len(change.ids) for change in world.changes()] == [1000]
    for _ in range(2):
        expire(world.group, world.now_ms)

    assert world.owed == []
    assert world.group.next_deadline() == 2 * VISIBILITY_MS


def test_a_death_while_nobody_was_turned_away_wakes_nobody() -> None:
    world = World(entries=1, group_max_attempts=1)
    world.poll()
    world.changes()

    world.lapse()

    assert [type(change) for change in world.changes()] == [Died]


def test_a_skip_where_a_poll_was_turned_away_says_that_there_is_room() -> None:
    world = World(entries=1, group_max_in_flight=1)
    world.poll()
    world.poll()
    world.stream.delete([1 << 64])
    world.changes()

    world.lapse()

    assert Ready in {type(change) for change in world.changes()}


def test_an_ack_of_a_consumers_dead_letter_answers_0_and_leaves_it_listed() -> None:
    world = World(entries=1, group_max_attempts=1)
    world.kill()
    letters = world.group.dead_letters
    letters.add(dataclasses.replace(letters.listed[1 << 64], cause=b"consumer"))

    assert world.ack(1) == 0
    assert world.dead == [1]


def test_a_mixed_ack_counts_what_it_settled() -> None:
    world = World(entries=4, group_max_attempts=1)
    world.poll(count=1)
    world.lapse()
    world.poll(count=2)

    assert world.ack(1, 2, 2, 4, 9) == 2
    assert world.dead == []


def test_the_same_story_is_always_written_down_the_same() -> None:
    """Whatever order a set of hand-outs has."""
    journals = []
    for _ in range(2):
        world = World(entries=50)
        for _ in range(50):
            world.poll(count=1)
        world.autoclaim(b"alice", 600_000)
        world.configure(mode="redis")
        world.configure(mode="lease")
        world.run_to(600_000)
        world.changes()
        journals.append(world.journal)

    assert journals[0] == journals[1]


def test_a_reply_lost_after_its_consumer_was_removed_changes_nothing() -> None:
    world = World(entries=1)
    world.poll()
    world.remove_consumer(b"alice")
    world.changes()

    world.lose_reply()

    assert world.changes() == []
