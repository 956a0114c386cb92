"""Three nodes with four shards over one PostgreSQL, which are killed and return."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path

from tests.crash.failover.owners import FLAGS
from tests.crash.load import Broken
from tests.shards.nodes import Node, shards_list
from tests.support.server_process import HOST

NODES, SHARDS = 3, 4
_SETTLE_S = 180.0


class Cluster:
    def __init__(
        self, stack: ExitStack, directory: Path, url: str, routers: int
    ) -> None:
        flags = *FLAGS, f"--store={url}"
        self._url = url
        self.nodes = [
            stack.enter_context(Node(directory, SHARDS, routers=routers, flags=flags))
            for _ in range(NODES)
        ]
        self.nodes.sort(key=lambda node: node.redirect_port)
        self.ports = [node.port for node in self.nodes]
        self.shard_ports = [n.shard_port(k) for k in range(SHARDS) for n in self.nodes]
        self.returns_s: list[float] = []
        self._settle()

    def kill(self, node: Node) -> None:
        """Back when the others own all shards."""
        node.kill()
        self._wait(lambda rows: all(r["owner"] and not _is_at(r, node) for r in rows))

    def bring_back(self, node: Node) -> None:
        began_s = time.monotonic()
        node.start()
        self._wait(lambda rows: any(_is_at(row, node) for row in rows))
        self.returns_s.append(time.monotonic() - began_s)
        self._settle()

    def _settle(self) -> None:
        self._wait(
            lambda rows: all(
                _is_at(row, self.nodes[row["shard"] % NODES])
                and len(row["standbys"]) == 1
                for row in rows
            )
        )

    def _wait(self, holds: Callable[[Sequence[dict]], bool]) -> None:
        end_s = time.monotonic() + _SETTLE_S
        while not holds(rows := shards_list(self._url)["shards"]):
            if time.monotonic() > end_s:
                msg = f"the shards do not settle: {rows}"
                raise Broken(msg)
            time.sleep(0.2)


def _is_at(row: Mapping, node: Node) -> bool:
    return row["owner"] == f"{HOST}:{node.shard_port(row['shard'])}"
