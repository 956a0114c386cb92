"""Three nodes over three PostgreSQL servers, set up as the manual says."""

from __future__ import annotations

import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from tests.crash.partitions.databases import URL, Databases
from tests.crash.partitions.deadlines import wait
from tests.crash.partitions.hosts import HOSTS, NODES, PASSWORD, PORT
from tests.shards.network import Network, address_of
from tests.shards.nodes import Node
from tests.support.needs import libfaketime
from tests.support.postgresql import ALONE

# The address of a shard's primary, if the shard has a standby that is ready.
_PRIMARY = """
select owner.host from {schema}.partition
join {schema}.node as owner on owner.id = partition.node
where exists (
    select from {schema}.node
    where ready and id <> owner.id and seen > now() - interval '1 s'
)
"""
_FAKE_TIME = (
    "FAKETIME_DONT_FAKE_MONOTONIC=1",
    "FAKETIME_CACHE_DURATION=1",
    "FAKETIME_FORCE_MONOTONIC_FIX=0",  # It would slow down every failover.
)


class Cluster:
    """It ends with the ``stack``, and leaves the nodes' logs in the ``directory``.

    With ``skew`` each node has a clock of its own.
    """

    def __init__(
        self,
        stack: ExitStack,
        directory: Path,
        shards: int,
        *,
        synchronous: bool,
        skew: bool,
    ) -> None:
        self._directory, self._shards = directory, shards
        self.network = stack.enter_context(Network(HOSTS))
        self.databases = stack.enter_context(
            Databases(self.network, synchronous=synchronous)
        )
        self.nodes: dict[int, Node] = {}
        stack.callback(self._save_logs)
        flags = ["--bind=0.0.0.0", f"--requirepass={PASSWORD}", f"--store={URL}"]
        if not synchronous:
            flags.append(f"--store-allow={ALONE[0]}")
        for host in NODES:
            name = [f"--node-name=node{host}"] if shards else []
            with self.network.on(host):
                node = Node(
                    directory,
                    shards,
                    flags=[*flags, *name],
                    wrapper=self._with_own_clock(host) if skew else (),
                    fork=False,
                    port=PORT,
                )
            self.nodes[host] = stack.enter_context(node)

    def start(self, *hosts: int) -> None:
        """Start these nodes again, all at once."""

        def start_one(host: int) -> None:
            with self.network.on(host):
                self.nodes[host].start()

        with ThreadPoolExecutor() as threads:
            list(threads.map(start_one, hosts))

    def stop(self, host: int) -> None:
        """Stop a node gracefully. Raises Broken."""
        node = self.nodes[host]
        node.server.process.send_signal(signal.SIGTERM)
        wait(f"node {host} to stop", lambda: host in self.ended())
        node.stop()

    def ended(self) -> list[int]:
        """The hosts whose node does not run."""
        return [h for h, n in self.nodes.items() if n.server.process.poll() is not None]

    def wait_for_standbys(self) -> int:
        """The host of the primary, or of that of shard 0. Raises Broken."""
        schemas = ["felixresp", *(f"felixresp_{n}" for n in range(1, self._shards))]

        def primary() -> str | None:
            found = [self.databases.query(_PRIMARY.format(schema=s)) for s in schemas]
            return found[0][0][0] if all(found) else None

        address = wait("each primary to have a standby", primary)
        return next(host for host in NODES if address_of(host) == address)

    def set_clock(self, host: int, ahead_s: int) -> None:
        new = self._directory / "clock.new"
        new.write_text(f"{ahead_s:+d}\n")
        new.replace(self._clock_file(host))

    def _with_own_clock(self, host: int) -> list[str]:
        self.set_clock(host, 0)
        file = f"FAKETIME_TIMESTAMP_FILE={self._clock_file(host)}"
        return ["env", f"LD_PRELOAD={libfaketime()}", file, *_FAKE_TIME]

    def _clock_file(self, host: int) -> Path:
        return self._directory / f"clock-{host}"

    def _save_logs(self) -> None:
        for host, node in self.nodes.items():
            (self._directory / f"node-{host}.log").write_text(f"{node.log}\n")
