"""redis-py in front of several nodes, paced to leave the cores to the servers."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Any

import redis
from redis.backoff import ConstantBackoff
from redis.cluster import ClusterNode, RedisCluster
from redis.exceptions import ClusterError, RedisClusterException
from redis.retry import Retry

from tests.crash.load import PROGRESS_TIMEOUT_S, Client, retry_the_pools_check
from tests.support.server_process import HOST
from tests.support.wire import REPLY_TIMEOUT_S

_PACE_S = 0.02
_RETRY_S = 0.05


class PlainClient(Client):
    """It tries each node's plain port, as with one DNS name for all nodes."""

    def __init__(
        self, ports: Sequence[int], db: int, first: int, _retries: int
    ) -> None:
        class AnyNode(redis.Connection):
            def _connect(self) -> Any:
                self.port = ports[(ports.index(self.port) + 1) % len(ports)]
                return super()._connect()

            def send_packed_command(self, *args: Any, **options: Any) -> None:
                time.sleep(_PACE_S * bool(db))  # The queues of jobs.py bypass call().
                super().send_packed_command(*args, **options)

        self.connections = 0
        pool = redis.ConnectionPool(
            AnyNode,
            host=HOST,
            port=first,
            db=db,
            protocol=2,
            retry=Retry(ConstantBackoff(_RETRY_S), int(PROGRESS_TIMEOUT_S / _RETRY_S)),
            socket_timeout=REPLY_TIMEOUT_S,
            redis_connect_func=self._connected,
        )
        retry_the_pools_check(pool)
        self.redis = redis.Redis.from_pool(pool)

    def call(self, *words: bytes | str | int) -> Any:
        _pace(words)
        return super().call(*words)


class ClusterClient(Client):
    """RedisCluster with the manual's options. ``raised`` collects the errors after
    which, as the manual says, a request is repeated."""

    def __init__(self, ports: Sequence[int], raised: list[str], *_: int) -> None:
        self.connections = 1
        self._raised = raised
        self.redis = RedisCluster(
            startup_nodes=[ClusterNode(HOST, port) for port in ports],
            dynamic_startup_nodes=False,
            protocol=2,
            socket_timeout=REPLY_TIMEOUT_S,
            redis_connect_func=self._count,
        )

    def _count(self, _connection: object) -> None:
        self.connections += 1

    def call(self, *words: bytes | str | int) -> Any:
        _pace(words)
        end_s = time.monotonic() + PROGRESS_TIMEOUT_S
        while True:
            try:
                return super().call(*words)
            except (
                redis.ConnectionError,
                ClusterError,
                RedisClusterException,
            ) as error:
                self._raised.append(type(error).__name__)
                self.connections += 1
                if time.monotonic() > end_s:
                    raise
                time.sleep(_RETRY_S)


def _pace(words: Sequence[object]) -> None:
    """Only producers pause, so that workers keep up."""
    if words[0] == "XADD":
        time.sleep(2 * _PACE_S)
