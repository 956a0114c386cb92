"""Three nodes in network namespaces; the owner of a shard is cut off, and returns."""

from contextlib import ExitStack, suppress

import pytest
from redis.exceptions import TimeoutError as NoReply

from tests.cli.test_probes import why_not
from tests.shards.network import SUBNET, SWITCH, Network, address_of
from tests.shards.nodes import Node, is_open, key_in
from tests.support.needs import needs
from tests.support.postgresql import Postgres, query
from tests.support.server_process import HOST
from tests.support.waiting import until
from tests.support.wire import Lost, Refused, Wire

MACHINES = 1, 2, 3
STREAMS = key_in(0, 2, "jobs"), key_in(1, 2, "jobs")
KEY = key_in(0, 2)
FAILED = (*Lost, Refused, NoReply)
FLAGS = "--bind=0.0.0.0", "--protected-mode=no"
# The owner of shard 0, while a standby on another machine is ready.
OWNER = """
select owner.host from felixresp.partition
join felixresp.node as owner on owner.id = partition.node
where exists (select from felixresp.node where ready and host <> owner.host)
"""
# The machines that run a shard.
RUNNING = """
select host from (table felixresp.node union all table felixresp_1.node) as node
where seen > now() - interval '3 s'
"""


class Cluster:
    def __init__(self, stack, directory):
        self.network = network = stack.enter_context(Network(MACHINES))
        stack.enter_context(network.on(SWITCH))
        postgres = stack.enter_context(
            Postgres(f"listen_addresses = '{HOST},{address_of(SWITCH)}'", trusts=SUBNET)
        )
        self.url = postgres.url
        url = postgres.url.replace(HOST, address_of(SWITCH))
        self.nodes = {}
        for machine in MACHINES:
            with network.on(machine):
                node = Node(directory, shards=2, store=url, flags=FLAGS, fork=False)
                self.nodes[machine] = stack.enter_context(node)
        self.acknowledged = {stream: set() for stream in STREAMS}

    def connect(self, machine, port=None, timeout_s=5.0):
        """A client on that machine, by default of its router."""
        with self.network.on(machine):
            return Wire(port or self.nodes[machine].port, timeout_s)

    def attempt(self, machine, *words, **options):
        with suppress(*FAILED), self.connect(machine, **options) as wire:
            return wire.call(*words)

    def call(self, machine, *words):
        return until(lambda: self.attempt(machine, *words))

    def produce(self, *machines):
        for machine in machines:
            for stream, ids in self.acknowledged.items():
                ids.add(self.call(machine, "XADD", stream, "*", "from", machine))

    def why_unready(self, machine):
        with self.network.on(machine):
            return why_not("--ready", self.nodes[machine].url)

    def refuses(self, machine):
        with self.network.on(machine):
            return not is_open(self.nodes[machine].port)

    def owner(self):
        ((host,),) = until(lambda: query(self.url, OWNER))
        return next(machine for machine in MACHINES if address_of(machine) == host)


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    monkeypatch.setattr(
        "tests.support.waiting.WAIT_S", 120.0
    )  # Processes start meanwhile.
    with ExitStack() as stack:
        cluster = Cluster(stack, tmp_path)
        yield cluster
        print(*(node.log for node in cluster.nodes.values()), sep="\n\n")


@pytest.mark.slow
@needs("network namespaces", "initdb")
def test_a_node_that_is_cut_off_serves_nothing_and_loses_nothing(cluster):
    cluster.produce(*MACHINES)
    cluster.call(1, "SET", KEY, "before")
    isolated = cluster.owner()
    others = [machine for machine in MACHINES if machine != isolated]

    with cluster.connect(others[0], timeout_s=120) as waiting:
        with suppress(*Lost, Refused):
            waiting.call("GET", KEY)  # Now its router has a link to the owner.
        cluster.network.cut_off(isolated)
        # Such a client gets an answer, or is disconnected: it does not wait forever.
        with suppress(*Lost, Refused):
            waiting.call("GET", KEY)
    cluster.call(others[0], "SET", KEY, "after")
    cluster.produce(*others)

    node = cluster.nodes[isolated]
    for port in (node.port, node.shard_port(0)):
        for words in (("GET", KEY), ("SET", KEY, "split brain")):
            assert cluster.attempt(isolated, *words, port=port, timeout_s=0.5) is None
    assert cluster.call(others[1], "GET", KEY) == b"after"

    until(lambda: "cut off from PostgreSQL" in cluster.why_unready(isolated))
    until(lambda: not any(map(cluster.why_unready, others)))
    until(lambda: cluster.refuses(isolated))

    cluster.network.join(isolated)
    until(lambda: not cluster.why_unready(isolated))
    cluster.produce(*MACHINES)
    for machine in MACHINES:
        # The router may have held the unanswered SET until now.
        assert cluster.call(machine, "GET", KEY) in (b"after", b"split brain")
        for stream, ids in cluster.acknowledged.items():
            stored = cluster.call(machine, "XRANGE", stream, "-", "+")
            assert ids <= {id_ for id_, _ in stored}
    until(lambda: (address_of(isolated),) in query(cluster.url, RUNNING))


@pytest.mark.long
@needs("network namespaces", "initdb")
def test_a_node_that_reaches_only_postgresql_gives_up_its_shards(cluster):
    network = cluster.network
    cluster.produce(*MACHINES)
    assert cluster.owner() == 1

    with network.without_route(1, 2), network.without_route(1, 3):
        until(lambda: "cannot reach" in cluster.why_unready(1))
        cluster.produce(2, 3)
        until(lambda: cluster.refuses(1))
        assert cluster.owner() != 1
        until(lambda: not any(map(cluster.why_unready, (2, 3))))

    until(lambda: not cluster.why_unready(1) and cluster.owner() == 1)
    cluster.produce(*MACHINES)
