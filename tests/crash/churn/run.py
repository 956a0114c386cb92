"""One run: faults in a seeded order, and all checks after each.

A seed repeats the faults, their targets and the order of visitors, but not the timing.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from uuid import uuid4

from tests.crash.churn import checks
from tests.crash.churn.asking import ask, eventually
from tests.crash.churn.cluster import Cluster, terminate
from tests.crash.churn.crowd import Crowd
from tests.crash.churn.faults import Faults
from tests.crash.churn.roles import GROUP, STREAMS


def run(cluster: Cluster, plan: Sequence[Callable[[Faults], None]], seed: int) -> None:
    dice, crowd = Random(seed), Crowd(cluster.ports, seed)
    faults = Faults(cluster, crowd, dice)
    try:
        eventually(_create_groups, cluster.ports[0])
        eventually(checks.delivers_jobs, cluster, crowd)
        for fault in dice.sample(plan, len(plan)):
            print(f"seed {seed}: {fault.__name__}")
            with crowd.churning(dice.random()):
                fault(faults)
                eventually(cluster.primaries)
            # At once: the next fault may restart a process that this one has damaged.
            _check(cluster, crowd)
        for node in cluster.nodes:
            terminate(node)
        checks.no_unexpected_errors(cluster, crowd)
    finally:
        crowd.leave()
        for node in cluster.nodes:
            print(f"the log of port {node.port}:\n{node.log}")


def _create_groups(port: int) -> None:
    for stream in STREAMS:
        if not ask(port, f"EXISTS {stream}"):
            ask(port, f"XGROUP CREATE {stream} {GROUP} 0 MKSTREAM")


def _check(cluster: Cluster, crowd: Crowd) -> None:
    """With the clients that saw the fault, with none, and with new ones, which stay."""
    _check_service(cluster, crowd)
    crowd.leave()
    eventually(checks.lists_live_clients, cluster, crowd)
    eventually(checks.holds_nothing, cluster)
    _check_service(cluster, crowd)
    checks.no_unexpected_errors(cluster, crowd)


def _check_service(cluster: Cluster, crowd: Crowd) -> None:
    eventually(checks.delivers_jobs, cluster, crowd)
    eventually(checks.delivers_message, cluster, crowd, uuid4().hex)
