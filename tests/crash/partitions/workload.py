"""The clients of a run, each in a thread, and what they leave in the end."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from typing import Any, Self

from redis import RedisError

from tests.crash.partitions.clients import GROUP, Client
from tests.crash.partitions.deadlines import wait
from tests.crash.partitions.hosts import CLIENTS, NODES, PASSWORD, PORT
from tests.crash.partitions.operations import VISIBILITY_MS, Operation, Stored
from tests.shards.network import Network
from tests.shards.nodes import key_in
from tests.support.wire import Wire, named

_PAUSE_S = 0.15  # Between a client's steps.


class Workload:
    """Runs from the start of the ``with`` block until ``finish``.

    The counting clients in ``pinned`` stay with one node, as do all producers and
    consumers. Those in ``by_name`` use one name for all nodes; each has another first.
    """

    def __init__(self, network: Network, shards: int, seed: int) -> None:
        self._network, self._seed = network, seed
        parts = max(shards, 1)
        self.tags = [f"{{{key_in(shard, parts)}}}" for shard in range(parts)]
        self.pinned: list[Client] = []
        self.by_name: list[Client] = []
        self._clients: list[Client] = []
        self._steps: list[Callable[[], None]] = []
        for first, node in enumerate(NODES):
            for tag in self.tags:
                self.pinned.append(self._add(f"counter{tag}-{node}", [node], [tag]))
            order = NODES[first:] + NODES[:first]
            self.by_name.append(self._add(f"by-name-{node}", order, self.tags))
            self._steps.append(self._add(f"producer-{node}", [node], self.tags).produce)
            self._steps.append(self._add(f"consumer-{node}", [node], self.tags).consume)
        self._steps += [client.count for client in self.pinned + self.by_name]
        self._stopping = threading.Event()
        self._threads = ThreadPoolExecutor(len(self._steps))

    @property
    def operations(self) -> list[Operation]:
        found = [each for client in self._clients for each in client.operations]
        return sorted(found, key=lambda operation: operation.started_ns)

    def create_groups(self, *, durable_claims: bool) -> None:
        """Raises Broken."""
        commands = []
        for tag in self.tags:
            group = f"{tag}jobs", GROUP
            configure = "XGROUP", "CONFIG", "SET", *group
            commands += [
                ("XGROUP", "CREATE", *group, 0, "MKSTREAM"),
                (*configure, "durable-claims", "yes" if durable_claims else "no"),
                (*configure, "visibility-timeout-ms", VISIBILITY_MS),
            ]
        for command in commands:
            # In a transaction, BUSYGROUP after a lost reply is no exception.
            wait("the groups to be created", lambda c=command: self._transact(c))

    def wait_for_service(self) -> None:
        """Wait until each node serves each shard, and the clients of the name are back
        at their first addresses. Raises Broken."""
        _wait_until_served("all nodes to serve", self.pinned)
        for client in self.by_name:
            client.wants_new_connection = True
        _wait_until_served("the clients of the name to be served", self.by_name)

    def finish(self) -> dict[str, Stored]:
        """Stop the clients, end all jobs, and read each tag's keys. Raises Broken."""
        self._stop()
        for running in self._running:
            running.result()
        client = self._add("last-consumer", NODES, self.tags)
        stored = {}

        def read_all() -> bool:
            for tag in self.tags:
                client.finish_jobs(tag)
                stored[tag] = self._read_if_finished(tag)
            return all(stored.values())

        with self._network.on(CLIENTS):
            wait("all jobs to end", read_all)
        return stored

    def __enter__(self) -> Self:
        self._running = [self._threads.submit(self._repeat, s) for s in self._steps]
        return self

    def __exit__(self, *_: object) -> None:
        self._stop()

    def _add(self, name: str, nodes: Sequence[int], tags: Sequence[str]) -> Client:
        self._clients.append(Client(name, nodes, tags, self._seed))
        return self._clients[-1]

    def _repeat(self, step: Callable[[], None]) -> None:
        with self._network.on(CLIENTS):
            while not self._stopping.wait(_PAUSE_S):
                step()

    def _stop(self) -> None:
        self._stopping.set()
        self._threads.shutdown()  # Each request has a timeout.
        for client in self._clients:
            client.close()

    def _read_if_finished(self, tag: str) -> Stored | None:
        """One transaction reads it all: a request that timed out may still arrive."""
        replies = self._transact(
            ("XINFO", "GROUPS", f"{tag}jobs"),
            ("XRANGE", f"{tag}jobs", "-", "+"),
            ("XRANGE", f"{tag}once", "-", "+"),
            ("LRANGE", f"{tag}list", 0, -1),
            ("LRANGE", f"{tag}moved", 0, -1),
            ("XDLQ", "LIST", f"{tag}jobs", GROUP, "COUNT", 10_000),
        )
        if replies is None:
            return None
        (group,), jobs, once, listed, moved, letters = replies
        if named(group)["pending"] or named(group)["lag"]:
            return None
        dead = {letter[1] for letter in letters}
        return Stored(_values(jobs), _values(once), listed + moved, dead)

    def _transact(self, *commands: Sequence[Any]) -> list[Any] | None:
        """The replies of a transaction; None if it fails."""
        try:
            with self._network.on(NODES[0]), Wire(PORT, password=PASSWORD) as wire:
                return wire.call_many([["MULTI"], *commands, ["EXEC"]])[-1]
        except RedisError, OSError:
            return None


def are_served(clients: Sequence[Client], since_ns: int) -> bool:
    return all(client.served_ns > since_ns for client in clients)


def longest_gap_s(client: Client, began_ns: int, ended_ns: int) -> float:
    """The longest time between these two in which it could not write with some tag."""
    answers_ns = {tag: [began_ns] for tag in client.tags}
    for each in client.operations:
        if (
            each.kind == "incr"
            and each.is_ok
            and began_ns < each.returned_ns < ended_ns
        ):
            answers_ns[each.tag].append(each.returned_ns)
    pairs = [p for times in answers_ns.values() for p in pairwise([*times, ended_ns])]
    return max(later - earlier for earlier, later in pairs) / 1e9


def _wait_until_served(what: str, clients: Sequence[Client]) -> None:
    since_ns = time.monotonic_ns()
    wait(what, lambda: are_served(clients, since_ns))


def _values(entries: Sequence[Any]) -> dict[bytes, bytes]:
    return {entry_id: fields[1] for entry_id, fields in entries}
