"""After every fault the servers know exactly the live clients, and serve them.

``FELIXRESP_SEED=7 pytest -m "" tests/crash/churn`` makes a longer run of another seed.
"""

from __future__ import annotations

from contextlib import closing

import pytest

from tests.crash.churn.cluster import Cluster, UnshardedNode
from tests.crash.churn.faults import Faults
from tests.crash.churn.run import run
from tests.shards.nodes import Node
from tests.support.seeds import SEED, rounds

pytestmark = pytest.mark.slow

STALLS = [Faults.short_stall, Faults.long_stall, Faults.stall_proxy]
CHILD_KILLS = [Faults.kill_shard, Faults.kill_router]
NODE_RESTARTS = [Faults.kill_node, Faults.restart_node]


@pytest.mark.long
def test_shards_in_a_directory(tmp_path):
    plan = (STALLS + CHILD_KILLS) * rounds(1)
    with Node(tmp_path, shards=2) as node:
        run(Cluster([node], 2), plan, SEED)


@pytest.mark.long
def test_shards_that_split(tmp_path, database):
    plan = [Faults.split, *[Faults.long_stall, Faults.kill_shard] * rounds(1)]
    with Node(tmp_path, shards=2, store=database) as node:
        run(Cluster([node], 2, database), plan, SEED)


def test_a_primary_and_its_standby(tmp_path, database):
    plan = (STALLS + NODE_RESTARTS) * rounds(1)
    with (
        closing(UnshardedNode(tmp_path, database)) as first,
        closing(UnshardedNode(tmp_path, database)) as second,
    ):
        run(Cluster([first, second], 1, database), plan, SEED)


@pytest.mark.long
def test_two_nodes_with_shards(tmp_path, database):
    plan = [Faults.long_stall, Faults.restart_node]
    if SEED:  # Too costly for every run.
        plan = [Faults.split, *(STALLS + CHILD_KILLS + NODE_RESTARTS) * 2]
    with (
        Node(tmp_path, shards=2, store=database) as first,
        Node(tmp_path, shards=2, store=database) as second,
    ):
        run(Cluster([first, second], 2, database), plan, SEED)
