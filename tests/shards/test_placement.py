"""The map of a new store, which node runs which shard, and when a shard moves."""

from __future__ import annotations

from collections import Counter

import pytest

from felixresp.shard_map import DATABASE_SLOTS, Process, Shard, ShardMap, even_shards
from felixresp.shards.placement import (
    is_spare,
    map_of,
    next_handover,
    nodes_for,
    wanted_here,
)
from felixresp.storage.survey import Machine, Running, Survey

A, B, C = (Machine(host, 7000) for host in "abc")


def survey(*shards, dead=""):
    """Each shard is a string of its nodes, the owner first. A capital is silent, and
    one after a question mark is still loading."""
    running = {
        id_: [
            Running(
                Process(node, node.lower(), 7000 + id_),
                owns=at == 0,
                silent=node.isupper(),
                ready=nodes[at - 1] != "?",
            )
            for at, node in enumerate(nodes)
            if node != "?"
        ]
        for id_, nodes in enumerate(shards)
    }
    machines = {node: node.host not in dead for node in (A, B, C)}
    return Survey(even_shards(len(shards)), running, machines, (), ())


@pytest.mark.parametrize("count", [1, 2, 4, 8, 16, 32])
def test_a_new_map_is_what_splits_would_have_made(count):
    halves = even_shards(2 * count)

    for id_, first, last, *_ in even_shards(count):
        assert halves[id_].first_slot == first
        assert halves[id_].last_slot + 1 == halves[id_ + count].first_slot
        assert halves[id_ + count].last_slot == last
    assert set(Counter(ShardMap(halves).slot_ids).values()) == {8192 // count}


@pytest.mark.parametrize("count", [2, 4, 8, 16])
def test_databases_take_the_shards_in_turn(count):
    ids = ShardMap(even_shards(count)).slot_ids

    assert [ids[slot] for slot in DATABASE_SLOTS] == [db % count for db in range(16)]


def test_only_a_dead_nodes_shards_move_and_they_spread():
    before = [nodes_for(survey("a"), shard) for shard in range(6)]
    after = [nodes_for(survey("a", dead="a"), shard) for shard in range(6)]

    assert [owner for owner, _ in before] == [A, B, C, A, B, C]
    assert [owner for owner, _ in after] == [B, B, C, C, B, C]
    assert [after[0][0], after[3][0]] == [before[0][1], before[3][1]]


def test_a_node_runs_the_shard_that_a_split_is_making():
    splitting = survey("ab")._replace(clones=[Shard(1, 0, -1)])

    assert [wanted_here(splitting, node) for node in (A, B, C)] == [{0}, {0, 1}, {1}]
    assert not is_spare(splitting, 1, B)
    assert is_spare(survey("ab"), 1, B)


@pytest.mark.parametrize(
    ("shards", "leaving"),
    [
        (("ba", "bc"), 0),
        (("bc", "bc"), None),  # Its own node does not run it yet,
        (("b?a", "bc"), None),  # or is loading it.
        (("bca", "bc"), None),  # The spare standby could take over instead.
        (("ba", "b"), None),  # Another shard lacks its standby.
        (("ba", "bC"), None),
        (("ba", "b?c"), None),
        (("ba", "ba?c"), None),  # A spare one does not count.
    ],
)
def test_a_shard_is_handed_to_its_own_node_when_that_is_safe(shards, leaving):
    assert next_handover(survey(*shards), [0, 1], B, lambda *_: True) == leaving
    assert next_handover(survey(*shards), [0, 1], B, lambda *_: False) is None


@pytest.mark.parametrize(
    ("nodes", "spare"),
    [("bca", True), ("bc", False), ("bc?a", False), ("Bca", False), ("cab", False)],
)
def test_a_spare_standby_goes_only_when_the_others_run(nodes, spare):
    assert is_spare(survey(nodes), 0, C) == spare


@pytest.mark.parametrize(
    ("nodes", "second"), [("abc", "c"), ("a?bc", "c"), ("cab", "bc"), ("c?ab", "c")]
)
def test_only_the_right_standby_does_not_give_way(nodes, second):
    hosts = [node.host for node in (B, C) if map_of(survey(nodes), node).second]

    assert hosts == list(second)


@pytest.mark.parametrize(
    ("nodes", "listed"),
    [("ba", "ba"), ("bA", "ba"), ("Ba", "a"), ("BA", "ba"), ("Bb", "b"), ("", "a")],
)
def test_the_map_names_the_standby_as_soon_as_the_owner_is_silent(nodes, listed):
    (shard,) = map_of(survey(nodes), A).shards

    assert "".join(process.host for process in shard.processes) == listed
