"""Which nodes are left out when some cannot reach others, and where shards go then."""

from __future__ import annotations

from itertools import permutations

import pytest

from felixresp.shards.isolation import isolated_nodes
from felixresp.shards.placement import nodes_for
from felixresp.storage.survey import Machine
from tests.shards.simulation import Cluster
from tests.shards.test_placement import survey


@pytest.mark.parametrize(
    ("owners", "dead", "broken", "isolated"),
    [
        ("abc", "", "ba ca", "a"),
        ("abc", "", "ab ac", "a"),
        ("abc", "", "ba", "a"),
        ("abc", "", "ab ba", "b"),
        ("bc", "", "ab ba", "a"),
        ("abc", "", "ab cb ac bc", "bc"),
        ("abc", "", "ab ba ac ca bc cb", ""),
        ("ab", "c", "ab ba", ""),
        ("b", "c", "ab ba", "a"),
        ("ab", "c", "ac ca", ""),
    ],
)
def test_the_node_at_fault_is_isolated(owners, dead, broken, isolated):
    pairs = [(Machine(one, 7000), Machine(two, 7000)) for one, two in broken.split()]
    found = isolated_nodes(survey(*owners, dead=dead)._replace(unreachable=pairs))

    assert {node.host for node in found} == set(isolated)


@pytest.mark.parametrize("named", [False, True])
@pytest.mark.parametrize("seed", range(10))
def test_shards_settle_on_the_other_nodes_and_return(seed, named):
    cluster = Cluster(seed, "abcd"[: 2 + seed % 3], named=named)
    before, pairs = dict(cluster.owners), list(permutations(cluster.nodes.values(), 2))

    count = cluster.chance.randrange(1, len(pairs))
    cluster.unreachable = cluster.chance.sample(pairs, count)
    cluster.run(rounds=60)
    moves, seen = cluster.moves, cluster.survey()
    cluster.run(rounds=10)

    assert cluster.moves == moves
    assert isolated_nodes(seen).isdisjoint(cluster.owners.values())
    assert cluster.owners == {id_: nodes_for(seen, id_)[0] for id_ in before}

    cluster.unreachable = []
    cluster.settle()
    assert (cluster.owners, cluster.unserved) == (before, 0)
