"""The servers of a run: nodes with shards, or a primary and its standby."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.crash.churn.asking import DEADLINE_S, info
from tests.shards.nodes import Node
from tests.support.postgresql import store_flags
from tests.support.server_process import ServerProcess, free_port


class UnshardedNode:
    """A server without shards, with the methods of a Node."""

    def __init__(self, directory: Path, store: str) -> None:
        self.port = free_port()
        self._arguments = directory, *store_flags(store)
        self._logs: list[list[str]] = []
        self.start()

    def start(self) -> None:
        self.server = ServerProcess.start(*self._arguments, port=self.port)
        self._logs.append(self.server.lines)

    @property
    def log(self) -> str:
        return "\n".join(line for lines in self._logs for line in lines)

    def shard_port(self, _shard: int) -> int:
        return self.port

    def children(self) -> dict[str, int]:
        return {}

    def kill(self) -> None:
        self.server.kill()

    close = kill


@dataclass(frozen=True)
class Primary:
    shard: int
    node: Node | UnshardedNode
    port: int
    pid: int


@dataclass
class Cluster:
    """With at most two nodes, each has a process for every shard."""

    nodes: Sequence[Node | UnshardedNode]
    shards: int
    store: str = ""  # The URL of PostgreSQL.

    @property
    def ports(self) -> list[int]:
        """Those for plain clients."""
        return [node.port for node in self.nodes]

    def primaries(self) -> list[Primary]:
        """Fails unless every shard's processes answer, and agree on their primary."""
        return [self._primary(shard) for shard in range(self.shards)]

    def node_besides(self, primary: Primary) -> Node | UnshardedNode:
        """The other node, if there are two."""
        return next((n for n in self.nodes if n is not primary.node), primary.node)

    def _primary(self, shard: int) -> Primary:
        nodes = {node.shard_port(shard): node for node in self.nodes}
        found = {(int(i["tcp_port"]), int(i["process_id"])) for i in map(info, nodes)}
        assert len(found) == 1, f"shard {shard} has the primaries {found}"
        port, pid = found.pop()
        return Primary(shard, nodes[port], port, pid)


def terminate(node: Node | UnshardedNode) -> None:
    """SIGTERM must end all its processes. Node.stop() could wait for ever."""
    children = node.children()
    node.server.process.terminate()
    status = node.server.process.wait(DEADLINE_S)
    assert status == 0, f"the exit status at SIGTERM is {status}"
    left = [name for name, pid in children.items() if Path(f"/proc/{pid}").exists()]
    assert not left, f"{left} outlived SIGTERM"
    node.kill()  # Waits for the rest of the log.
