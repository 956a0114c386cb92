"""Which nodes are left out when some cannot reach others, and where shards go then."""

from __future__ import annotations

import asyncio
from itertools import permutations

import pytest

from felixresp.server.failover.peer_checks import ALONE
from felixresp.server.net.client_ports import ClientPorts
from felixresp.shards.isolation import isolated_nodes
from felixresp.shards.placement import next_handover, nodes_for
from felixresp.shards.reachability import Reachability
from felixresp.storage.survey import Machine
from tests.shards.simulation import Cluster
from tests.shards.test_placement import A, B, survey
from tests.support.waiting import Deadline, first_item

NO_PORTS = ClientPorts([], None)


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


@pytest.mark.slow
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


def test_an_isolated_node_hands_nothing_to_one_that_has_answered_nobody():
    seen = survey("ab", dead="c")._replace(unreachable=[(B, A)])

    assert next_handover(seen, [0], A, lambda *_: False) is None
    assert next_handover(seen, [0], A, lambda *_: True) == 0


class Firewall:
    def __init__(self, closed):
        self.closed, self.refusals = closed, 0

    async def answers(self, address):
        self.refusals += address == self.closed
        return address != self.closed

    accepts = answers


def test_the_closed_port_of_one_primary_counts_until_it_opens(monkeypatch):
    for name, value in {"_CHECK_S": 0, "_UNREACHABLE_S": 0, "_STALE_S": 600}.items():
        monkeypatch.setattr(f"felixresp.shards.reachability.{name}", value)

    async def until(condition):
        deadline = Deadline()
        while not condition():
            deadline.check()
            await asyncio.sleep(0)

    async def scenario():
        firewall = Firewall(("b", 7001))
        seen = survey("ab", "ba")
        reachability = Reachability(firewall, A, seen, lambda: None, NO_PORTS)
        running = asyncio.create_task(reachability.run())
        await until(lambda: reachability.unreachable() == [B])

        reachability.follow(survey("ab", "ab"))
        firewall.refusals = 0
        await until(lambda: firewall.refusals > 2)
        assert reachability.unreachable() == [B]

        firewall.closed = None
        await until(lambda: not reachability.unreachable())
        running.cancel()

    asyncio.run(scenario())


class NobodyAnswers:
    async def answers(self, _address):
        return False

    accepts = answers

    async def why_cut_off(self, _own, _others, _before):
        return ALONE


@pytest.mark.parametrize(("stale", "fault"), [([0], ""), ([0, 1], ALONE)])
def test_the_last_node_is_ready_while_it_has_any_postgresql(stale, fault, monkeypatch):
    now_s, faults = 0, asyncio.Queue()
    monkeypatch.setattr("felixresp.shards.reachability.seconds", lambda: now_s)
    monkeypatch.setattr("felixresp.shards.reachability.report_fault", faults.put_nowait)
    seen = survey("ab", "ab")
    reachability = Reachability(NobodyAnswers(), A, seen, lambda: None, NO_PORTS)
    now_s = 60
    reachability.follow(seen._replace(stale=stale))

    assert first_item(faults, reachability.run()) == fault


class Peers:
    def __init__(self, reason):
        self._reason = reason

    async def why_cut_off(self, _own, others, _before):
        return self._reason if (B.host, B.port) in others else ""


@pytest.mark.parametrize(
    ("shards", "found", "faults"),
    [
        (("AB", "BA"), "b serves", ["", "b serves"]),
        (("AB", "BA"), ALONE, ["", ""]),
        (("AB", "ab"), "b serves", ["", ""]),
    ],
    ids=["replaced PostgreSQL", "the last node takes over", "a failover of one shard"],
)
def test_a_node_that_sees_no_primary_asks_the_nodes_that_it_knew(
    shards, found, faults, monkeypatch
):
    now_s = 0
    monkeypatch.setattr("felixresp.shards.reachability.seconds", lambda: now_s)
    seen = survey("ab", "ba")
    reachability = Reachability(Peers(found), A, seen, lambda: None, NO_PORTS)
    now_s = 60
    reachability.follow(survey(*shards, dead="bc"))

    assert [asyncio.run(reachability._why_cut_off()) for _ in faults] == faults
