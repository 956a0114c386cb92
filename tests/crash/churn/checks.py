"""What must hold once the servers have recovered. Each check raises AssertionError."""

from __future__ import annotations

import re
from collections import Counter
from pathlib import Path
from uuid import uuid4

import pytest

from tests.crash.churn.asking import ask, clients_and_waiters, info, other_clients
from tests.crash.churn.cluster import Cluster, Primary
from tests.crash.churn.crowd import Crowd
from tests.crash.churn.roles import ENQUEUES, POLLER, READER, WAITING, shard_of
from tests.support.waiting import until

_COUNTERS = (
    "blocked_clients",
    "clients_in_timeout_table",
    "total_blocking_keys",
    "total_blocking_keys_on_nokey",
    "pubsub_clients",
    "pubsub_channels",
    "pubsub_patterns",
    "pubsubshard_channels",
    "watching_clients",
    "total_watched_keys",
)
_TRANSIENT_ERRORS = ("TRYAGAIN",)
# The supervisor's restart would hide a crash. Signal 9 is the test's own.
_CRASH = re.compile(r"Traceback|ended with (?!signal 9,).*")
_LISTEN = "0A"  # A state in /proc/net/tcp.


def lists_live_clients(cluster: Cluster, crowd: Crowd) -> None:
    for primary in cluster.primaries():
        _shard_lists_its_clients(primary, cluster.shards, crowd)
    for port in cluster.ports:
        listed = [row["name"] for row in other_clients(port)]
        _same(f"clients at port {port}", listed, [c.name for c in crowd.live])


def _shard_lists_its_clients(primary: Primary, shards: int, crowd: Crowd) -> None:
    """The router's merged list would hide a link that only one shard has lost."""
    where = f"shard {primary.shard}"
    rows, waiters = clients_and_waiters(primary.port)
    listed = [row["name"] for row in rows]
    live = [client.name for client in crowd.live if client.name in listed]
    _same(f"clients of {where}", listed, live)
    waiting = [
        client
        for client in crowd.live
        if any(shard_of(key, shards) == primary.shard for key in client.role.blocks_on)
    ]
    blocked = [row["name"] for row in rows if "b" in row["flags"]]
    # One that polls may be between two reads, but it must be listed.
    between = set(listed) - set(blocked)
    expected = [c.name for c in waiting if not (c.role is POLLER and c.name in between)]
    _same(f"blocked clients of {where}", blocked, expected)
    assert waiters == len(blocked), f"{where} has {waiters} waiters for {blocked}"


def _same(what: str, found: list[str], expected: list[str]) -> None:
    missing = list(Counter(expected) - Counter(found))
    extra = list(Counter(found) - Counter(expected))
    assert not missing + extra, f"{what}: missing {missing}, extra {extra}"


def delivers_jobs(cluster: Cluster, crowd: Crowd) -> None:
    """One job for each stream and list reaches a blocked client."""
    crowd.add_missing_roles()
    live = crowd.live
    assert {client.role for client in live} >= set(WAITING), "new clients are dropped"
    takers = [c for c in live if c.role.blocks_on and c.role is not READER]
    errors = sum(len(client.errors) for client in takers)
    lists_live_clients(cluster, crowd)
    jobs = {uuid4().hex: request for request in ENQUEUES}
    for job, request in jobs.items():
        ask(cluster.ports[-1], f"{request} {job}")

    def missing() -> list[str]:
        return [jobs[j] for j in jobs if not any(j in c.received for c in takers)]

    def disturbed() -> bool:
        """A shard moves back to its node, or a busy machine causes a failover."""
        has_errors = sum(len(client.errors) for client in takers) > errors
        return has_errors or not all(client.connected for client in takers)

    try:
        until(lambda: not missing() or disturbed())
    except AssertionError:
        # Not to be repeated: a second job could wake a client that the first did not.
        pytest.fail(f"no client got the jobs of {missing()}")
    assert not missing(), f"clients failed before they got the jobs of {missing()}"


def delivers_message(cluster: Cluster, crowd: Crowd, message: str) -> None:
    """Each call publishes again: messages are lost while shards reconnect."""
    waiting = [c for c in crowd.live if c.role.publish and message not in c.received]
    for request in {client.role.publish for client in waiting}:
        ask(cluster.ports[-1], f"{request} {message}")
    assert not waiting, f"no message reached {[client.name for client in waiting]}"


def holds_nothing(cluster: Cluster) -> None:
    """For when all clients have left."""
    # Routers and standbys have no list of their own, so the kernel is asked.
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        _, local, _, state, _, _, _, _, _, inode, *_ = line.split()
        port = int(local.partition(":")[2], 16)
        is_held = state != _LISTEN and inode != "0"
        assert not (is_held and port in cluster.ports), f"port {port} keeps {line}"
    for primary in cluster.primaries():
        fields = info(primary.port)
        left = {name: fields[name] for name in _COUNTERS if fields[name] != "0"}
        assert not left, f"shard {primary.shard} still has {left}"


def no_unexpected_errors(cluster: Cluster, crowd: Crowd) -> None:
    for client in crowd.everyone:
        for error in client.errors:
            assert error.startswith(_TRANSIENT_ERRORS), f"{client.name} got {error}"
    for node in cluster.nodes:
        crashes = _CRASH.findall(node.log)
        assert not crashes, f"the log of port {node.port} has {crashes}"
