"""The faults. Each gets the cluster and the host of the primary, or of that of shard 0.

A fault is a generator: it breaks something, and yields while that lasts. Then the run
heals the network, and the fault mends the rest. A sleep here is how long a step lasts.
"""

from __future__ import annotations

import signal
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import NamedTuple

from tests.crash.partitions.cluster import Cluster
from tests.crash.partitions.deadlines import LEASE_S
from tests.crash.partitions.hosts import APPLICATIONS, DATABASES, HOSTS, NODES, without

_CANCEL_COMMITS = (
    "select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'"
)
Steps = Callable[[Cluster, int], Iterator[None]]


class Fault(NamedTuple):
    inject: Callable[[Cluster, int], AbstractContextManager[None]]
    bounded: bool  # Clients that use one name must be served while it lasts.


FAULTS: dict[str, Fault] = {}


def bounded(steps: Steps) -> None:
    """Add a fault during which some node can serve, and clients can find it."""
    FAULTS[steps.__name__] = Fault(contextmanager(steps), bounded=True)


def unbounded(steps: Steps) -> None:
    """Add a fault during which clients may get no service."""
    FAULTS[steps.__name__] = Fault(contextmanager(steps), bounded=False)


# The network around a node


@bounded
def isolated(cluster: Cluster, node: int) -> Iterator[None]:
    cluster.network.partition([node], HOSTS)
    yield


@bounded
def deaf(cluster: Cluster, node: int) -> Iterator[None]:
    cluster.network.drop(HOSTS, [node])
    yield


@bounded
def mute(cluster: Cluster, node: int) -> Iterator[None]:
    cluster.network.drop([node], HOSTS)
    yield


@bounded
def no_postgresql(cluster: Cluster, node: int) -> Iterator[None]:
    cluster.network.partition([node], DATABASES)
    yield


@bounded
def no_peers(cluster: Cluster, node: int) -> Iterator[None]:
    cluster.network.partition([node], NODES)
    yield


@bounded
def one_way_peer(cluster: Cluster, node: int) -> Iterator[None]:
    cluster.network.drop(without(node, NODES)[:1], [node])
    yield


@bounded
def no_clients(cluster: Cluster, node: int) -> Iterator[None]:
    cluster.network.partition([node], APPLICATIONS)
    yield


@unbounded
def loss(cluster: Cluster, _node: int) -> Iterator[None]:
    cluster.network.drop(HOSTS, DATABASES + NODES, percent=10)
    yield


@unbounded
def lossy_node(cluster: Cluster, node: int) -> Iterator[None]:
    cluster.network.drop(HOSTS, [node], percent=40)
    yield


@bounded
def flapping(cluster: Cluster, node: int) -> Iterator[None]:
    """The node is cut off again and again, for about as long as its lease."""
    for share in 0.6, 0.85, 1.1, 0.95:
        cluster.network.partition([node], HOSTS)
        time.sleep(share * LEASE_S)
        cluster.network.heal()
        time.sleep(0.2 * LEASE_S)
    yield


# A node's processes


@unbounded
def frozen(cluster: Cluster, node: int) -> Iterator[None]:
    """Its kernel still accepts connections, so clients stay with it."""
    cluster.nodes[node].send_signal(signal.SIGSTOP)
    yield
    cluster.nodes[node].send_signal(signal.SIGCONT)


@bounded
def killed(cluster: Cluster, node: int) -> Iterator[None]:
    cluster.nodes[node].kill()
    yield
    cluster.start(node)


@bounded
def restarted(cluster: Cluster, node: int) -> Iterator[None]:
    cluster.stop(node)
    cluster.start(node)
    yield


@bounded
def vanished(cluster: Cluster, node: int) -> Iterator[None]:
    cluster.network.power_off(node)
    cluster.nodes[node].kill()
    yield
    cluster.network.power_on(node)
    cluster.start(node)


@unbounded
def killed_past_frozen(cluster: Cluster, node: int) -> Iterator[None]:
    """The standbys miss the primary's last commits and its return. Then it freezes."""
    standbys = [cluster.nodes[host] for host in without(node, NODES)]
    for standby in standbys:
        standby.send_signal(signal.SIGSTOP)
    time.sleep(LEASE_S)
    cluster.nodes[node].kill()
    cluster.start(node)
    time.sleep(LEASE_S)
    cluster.nodes[node].send_signal(signal.SIGSTOP)
    for standby in standbys:
        standby.send_signal(signal.SIGCONT)
    time.sleep(2 * LEASE_S)
    yield
    cluster.nodes[node].send_signal(signal.SIGCONT)


@bounded
def all_killed(cluster: Cluster, _node: int) -> Iterator[None]:
    for node in cluster.nodes.values():
        node.kill()
    cluster.start(*NODES)
    yield


# PostgreSQL


@bounded
def db_crashed(cluster: Cluster, _node: int) -> Iterator[None]:
    cluster.databases.crash_and_restart()
    yield


@unbounded
def db_no_standbys(cluster: Cluster, _node: int) -> Iterator[None]:
    cluster.network.partition([cluster.databases.primary], DATABASES)
    yield


@unbounded
def db_isolated(cluster: Cluster, _node: int) -> Iterator[None]:
    cluster.network.partition([cluster.databases.primary], HOSTS)
    yield


@bounded
def db_promoted(cluster: Cluster, node: int) -> Iterator[None]:
    """Worse than the manual allows: PostgreSQL's old primary runs on, and the node
    reaches only that one."""
    network, databases = cluster.network, cluster.databases
    old = databases.primary
    network.partition([old], DATABASES)
    time.sleep(1)
    network.partition([old], without(node, NODES))
    network.partition([node], without(old, DATABASES))
    databases.promote()
    yield
    databases.remove(old)
    databases.add_standby(old)


@bounded
def db_vanished(cluster: Cluster, _node: int) -> Iterator[None]:
    network, databases = cluster.network, cluster.databases
    old = databases.primary
    network.power_off(old)
    databases.remove(old)
    databases.promote()
    yield
    network.power_on(old)
    databases.add_standby(old)


@bounded
def db_cancelled(cluster: Cluster, _node: int) -> Iterator[None]:
    """PostgreSQL shows a commit that no standby has, once its wait is cancelled and
    after a crash. Then a standby is promoted."""
    databases = cluster.databases
    old = databases.primary
    cluster.network.partition([old], DATABASES)
    for _ in range(10):
        databases.query(_CANCEL_COMMITS)
        time.sleep(0.1)
    databases.crash_and_restart()
    time.sleep(1.5 * LEASE_S)
    databases.remove(old)
    databases.promote()
    yield
    databases.add_standby(old)
