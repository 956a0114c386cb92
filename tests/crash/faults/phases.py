"""The scenario, in phases. A case runs one phase, in an empty database.

Each is a generator: it prepares without faults, yields, and then does what is tested.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from signal import SIGKILL, SIGTERM

from tests.crash.faults.cluster import Cluster
from tests.crash.faults.points import IDLE
from tests.crash.faults.workload import Workload
from tests.support.wire import Wire

Phase = Callable[[Cluster, Workload], Iterator[None]]


def first_start(cluster: Cluster, work: Workload) -> Iterator[None]:
    yield
    _start(cluster, "a")
    cluster.retry("a commit", work.add)


def join(cluster: Cluster, work: Workload) -> Iterator[None]:
    _start_with_data(cluster, work, "a")
    yield
    _start(cluster, "b")


def idle(cluster: Cluster, work: Workload) -> Iterator[None]:
    _start_pair(cluster, work)
    yield


def commit(cluster: Cluster, work: Workload) -> Iterator[None]:
    _start_pair(cluster, work)
    yield
    cluster.retry("a commit", work.add)
    cluster.retry("an acknowledgement", work.finish_one)


def setting(cluster: Cluster, work: Workload) -> Iterator[None]:
    _start_pair(cluster, work)
    yield
    cluster.retry("CONFIG SET", work.configure)


def checkpoint(cluster: Cluster, work: Workload) -> Iterator[None]:
    _start_pair(cluster, work)
    _change(cluster, work)
    yield
    cluster.retry("SAVE", _save)


def cold_read(cluster: Cluster, work: Workload) -> Iterator[None]:
    _start_cold_pair(cluster, work)
    yield
    cluster.retry("a cold read", work.read)


def cold_exec(cluster: Cluster, work: Workload) -> Iterator[None]:
    _start_cold_pair(cluster, work)
    yield
    cluster.retry("a cold read in EXEC", work.read_in_transaction)


def kill(cluster: Cluster, work: Workload) -> Iterator[None]:
    _start_pair(cluster, work)
    _change(cluster, work)
    yield
    cluster.end("a", SIGKILL)
    cluster.retry("a commit after the takeover", work.add)


def stop(cluster: Cluster, work: Workload) -> Iterator[None]:
    _start_pair(cluster, work)
    _change(cluster, work)
    yield
    cluster.end("a", SIGTERM)
    cluster.retry("a commit after the takeover", work.add)


PHASES: dict[str, Phase] = {
    "start": first_start,
    "join": join,
    IDLE: idle,
    "commit": commit,
    "setting": setting,
    "checkpoint": checkpoint,
    "cold-read": cold_read,
    "cold-exec": cold_exec,
    "kill": kill,
    "stop": stop,
}


def _start(cluster: Cluster, name: str) -> None:
    cluster.start(name)
    cluster.wait_for_one_primary()


def _start_with_data(cluster: Cluster, work: Workload, name: str) -> None:
    _start(cluster, name)
    cluster.retry("the first entries", work.fill)
    cluster.retry("SAVE", _save)


def _start_pair(cluster: Cluster, work: Workload) -> None:
    _start_with_data(cluster, work, "a")
    _start_standby(cluster)


def _start_cold_pair(cluster: Cluster, work: Workload) -> None:
    """A server that loads a checkpoint leaves the payloads in PostgreSQL."""
    _start_with_data(cluster, work, "earlier")
    cluster.end("earlier", SIGTERM)
    _start(cluster, "a")
    _start_standby(cluster)


def _start_standby(cluster: Cluster) -> None:
    def is_known() -> bool:
        with cluster.servers["a"].connect() as wire:
            return b"servers_standing_by:1" in wire.call("INFO", "replication")

    _start(cluster, "b")
    cluster.wait("the primary to know its standby", is_known)


def _change(cluster: Cluster, work: Workload) -> None:
    """Changes of each kind that no checkpoint has yet."""
    for request in (work.add, work.finish_one, work.delete, work.configure):
        cluster.retry("a change", request)


def _save(wire: Wire) -> None:
    wire.call("SAVE")
