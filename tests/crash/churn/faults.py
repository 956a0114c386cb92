"""What happens to the servers. New clients of each role arrive during every fault."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from random import Random

from tests.crash.churn.asking import eventually
from tests.crash.churn.cluster import Cluster, Primary, terminate
from tests.crash.churn.crowd import Crowd
from tests.crash.churn.roles import STREAMS, Role, shard_of
from tests.support import fork_server
from tests.support.postgresql import ALONE
from tests.support.waiting import until


@dataclass
class Faults:
    cluster: Cluster
    crowd: Crowd
    dice: Random

    def short_stall(self) -> None:
        """Mostly too short for a failover."""
        with _stalled(self._some_primary().pid):
            self._clients_arrive()

    def long_stall(self) -> None:
        """Until a standby takes over, or the router gives up and dials again."""
        primary = self._some_primary()
        with _stalled(primary.pid):
            self._clients_arrive()
            self._outlast_request(primary)
            self.crowd.wait_steps(10)

    def stall_proxy(self) -> None:
        """A router, or without shards the standby."""
        primary = self._some_primary()
        node = self.cluster.node_besides(primary)
        with _stalled(node.children().get("router 0", node.server.pid)):
            self._clients_arrive()

    def kill_shard(self) -> None:
        """The supervisor restarts it."""
        _signal(self._some_primary().pid, signal.SIGKILL)
        self._clients_arrive()

    def kill_router(self) -> None:
        """During a stall, so that a shard finds links of two routers at once."""
        primary = self._some_primary()
        with _stalled(primary.pid):
            self._clients_arrive()
            _signal(primary.node.children()["router 0"], signal.SIGKILL)
            self._clients_arrive()

    def kill_node(self) -> None:
        node = self._some_primary().node
        node.kill()
        self._clients_arrive()
        node.start()

    def restart_node(self) -> None:
        node = self._some_primary().node
        terminate(node)
        self._clients_arrive()
        node.start()

    def split(self) -> None:
        self.cluster.shards *= 2
        self._clients_arrive()
        store, shards = self.cluster.store, str(self.cluster.shards)
        allow = f"--store-allow={ALONE[0]}"
        grown = fork_server.run("shards", "grow", store, shards, allow)
        assert grown.returncode == 0, grown.stdout + grown.stderr

    def _some_primary(self) -> Primary:
        return self.dice.choice(eventually(self.cluster.primaries))

    def _clients_arrive(self) -> None:
        self.crowd.add_each_role()
        self.crowd.wait_steps(self.dice.randrange(10, 25))

    def _outlast_request(self, stalled: Primary) -> None:
        """Until a new client's request for the shard is answered or given up. The
        requests of earlier clients have then waited as long."""
        shards = self.cluster.shards
        key = next(key for key in STREAMS if shard_of(key, shards) == stalled.shard)
        port = self.cluster.node_besides(stalled).port
        client = self.crowd.add(Role("latecomer", f"XLEN {key}"), port)
        until(lambda: client.answered or not client.connected)


@contextmanager
def _stalled(pid: int) -> Iterator[None]:
    _signal(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        _signal(pid, signal.SIGCONT)


def _signal(pid: int, number: signal.Signals) -> None:
    with suppress(ProcessLookupError):  # It has handed its shard to another node.
        os.kill(pid, number)
