"""With names, each change of the nodes moves only the shards that it must."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from felixresp.shards.homes import rebalance
from tests.shards.simulation import Cluster

pytestmark = pytest.mark.slow(everywhere=True)

SEEDS = pytest.mark.parametrize("seed", range(8))


def assert_balanced(cluster):
    for counts in cluster.roles():
        assert sum(counts.values()) == len(cluster.shards)
        assert max(counts.values()) - min(counts.values()) <= 1
    assert not cluster.unserved


def test_the_node_with_more_primaries_gets_fewer_standbys():
    homes = {}
    for names in ("a", "ab", "abc"):
        running = dict.fromkeys(range(4), ())
        homes = rebalance(homes, dict.fromkeys(names, True), running)

    assert sorted(Counter(sum(homes.values(), ())).values()) == [2, 3, 3]


@SEEDS
def test_in_a_rolling_update_each_shard_leaves_once_and_returns(seed):
    cluster = Cluster(seed, "bdf")
    before = cluster.owner_labels()

    cluster.update(new_addresses=True)

    assert cluster.moves == 16
    assert cluster.owner_labels() == before
    assert_balanced(cluster)


@SEEDS
def test_a_fourth_node_takes_just_its_share_whatever_its_name(seed):
    cluster = Cluster(seed, "bdf")

    cluster.start("aceg"[seed % 4])
    cluster.settle()

    assert (cluster.moves, cluster.loads) == (2, 4)
    assert_balanced(cluster)


@SEEDS
def test_only_the_shards_of_a_removed_node_move(seed):
    cluster = Cluster(seed, "bdfh")

    cluster.stop("bdfh"[seed % 4])
    cluster.settle()

    assert cluster.moves == 2
    assert_balanced(cluster)


@SEEDS
def test_an_update_that_brings_names_settles_and_can_be_undone(seed):
    cluster = Cluster(seed, "bdf", named=False)

    cluster.update(new_addresses=seed % 2)
    assert len(cluster.homes) == 8
    cluster.unserved = 0  # Until the last node has a name, addresses decide.
    assert_balanced(cluster)

    cluster.update(new_addresses=False, named=False)
    assert not cluster.homes


@pytest.mark.parametrize("shards", [1, 2, 4, 8, 16, 64])
def test_homes_stay_balanced_and_move_only_to_or_from_the_changed_node(shards):
    chance, names, homes = random.Random(shards), {"a": True}, {}
    running = dict.fromkeys(range(shards), ())
    for _ in range(30):
        changed = chance.choice("bcdefghi")
        if not names.pop(changed, False):
            names[changed] = True

        before, homes = homes, rebalance(homes, names, running)

        assert rebalance(homes, names, running) == homes
        assert {len(set(home)) for home in homes.values()} == {min(len(names), 2)}
        for role in range(min(len(names), 2)):
            counts = Counter(home[role] for home in homes.values())
            assert max(counts.values()) - min(counts[name] for name in names) <= 1
        for id_, (old, *_) in before.items():
            assert homes[id_][0] == old or changed in (old, homes[id_][0])
