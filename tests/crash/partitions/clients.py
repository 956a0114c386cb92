"""A client, and the kinds of work that it does. It never sends a request again."""

from __future__ import annotations

import random
import time
from collections.abc import Sequence
from contextlib import suppress
from itertools import count
from socket import socket
from typing import Any

from redis import Connection, RedisError, ResponseError
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.crash.partitions.deadlines import CONNECT_TIMEOUT_S, REPLY_TIMEOUT_S
from tests.crash.partitions.hosts import PASSWORD, PORT
from tests.crash.partitions.operations import VISIBILITY_MS, Operation
from tests.shards.network import address_of
from tests.support.wire import named

GROUP = "workers"
_BATCH = "COUNT", 4, "BLOCK", 50
_DAY_MS = 86_400_000


class _Connection(Connection):
    """Tries the nodes as redis-py tries the addresses of a name: in order, and the next
    one only if the connection is refused or times out."""

    def __init__(self, nodes: Sequence[int]) -> None:
        self._addresses = [address_of(node) for node in nodes]
        super().__init__(
            port=PORT,
            password=PASSWORD,
            protocol=2,
            socket_timeout=REPLY_TIMEOUT_S,
            socket_connect_timeout=CONNECT_TIMEOUT_S,
            retry=Retry(NoBackoff(), 0),
        )

    def _connect(self) -> socket:
        for address in self._addresses[:-1]:
            self.host = address
            with suppress(OSError):
                return super()._connect()
        self.host = self._addresses[-1]
        return super()._connect()


class Client:
    """For one thread. With one node it stays there, whatever happens."""

    def __init__(
        self, name: str, nodes: Sequence[int], tags: Sequence[str], seed: int
    ) -> None:
        self.name, self.tags = name, tags
        self.operations: list[Operation] = []
        self.wants_new_connection = False  # Another thread may set it.
        # When the last INCR that succeeded was started, for each tag.
        self._served_ns = dict.fromkeys(tags, 0)
        self._dice = random.Random(f"{seed} {name}")
        self._numbers = count()
        self._connection = _Connection(nodes)

    @property
    def served_ns(self) -> int:
        """Since then it has counted with each of its tags."""
        return min(self._served_ns.values())

    def count(self) -> None:
        """Increment the next counter, and read it."""
        tag = self.tags[next(self._numbers) % len(self.tags)]
        increment = self._call("incr", tag, None, "INCR", f"{tag}counter")
        if increment.is_ok:
            self._served_ns[tag] = increment.started_ns
        self._call("get", tag, None, "GET", f"{tag}counter")

    def produce(self) -> None:
        tag = self._dice.choice(self.tags)
        value = f"{self.name} {next(self._numbers)}".encode()
        self._call("add", tag, value, "XADD", f"{tag}jobs", "*", "value", value)
        # All producers have the same name for half a second.
        name = str(int(2 * time.monotonic()))
        once = f"{tag}once", f"{tag}once:once:{name}", _DAY_MS, ""
        self._call("once", tag, name.encode(), "XADDONCE", *once, "*", "value", name)
        self._call("push", tag, value, "LPUSH", f"{tag}list", value)
        lists = f"{tag}list", f"{tag}moved"
        self._call("move", tag, None, "BLMOVE", *lists, "RIGHT", "LEFT", 0.05)

    def consume(self) -> None:
        """Ack most jobs, reject some, and let the claims of a few expire."""
        tag = self._dice.choice(self.tags)
        group = f"{tag}jobs", GROUP
        for entry_id, handle in self._claim(tag):
            luck = self._dice.random()
            if luck < 0.1:
                words = "XNACK", *group, "FATAL", "IDS", 1, handle
                self._call("reject", tag, entry_id, *words)
            elif luck > 0.15:
                self._call("ack", tag, entry_id, "XACK", *group, handle)
        if self._dice.random() < 0.1:
            dead = self._call("dead", tag, None, "XDLQ", "LIST", *group, "COUNT", 1)
            if dead.has_effect:
                entry_id = dead.reply[0][1]
                words = "XDLQ", "REDRIVE", *group, entry_id
                self._call("redrive", tag, entry_id, *words)

    def finish_jobs(self, tag: str) -> None:
        """Ack all that can be claimed now."""
        while claims := self._claim(tag):
            for entry_id, handle in claims:
                self._call("ack", tag, entry_id, "XACK", f"{tag}jobs", GROUP, handle)

    def close(self) -> None:
        self._connection.disconnect()

    def _claim(self, tag: str) -> list[tuple[bytes, bytes]]:
        """The ID of each job, and what acks it: a receipt, or the ID."""
        stream = f"{tag}jobs"
        if self._dice.random() < 0.5:
            words = stream, GROUP, self.name, *_BATCH, "VISIBILITY", VISIBILITY_MS
            poll = self._call("poll", tag, None, "XPOLL", *words)
            return [(job[0], named(job[2])["receipt"]) for job in poll.entries]
        words = "GROUP", GROUP, self.name, *_BATCH, "STREAMS", stream, ">"
        read = self._call("read", tag, None, "XREADGROUP", *words)
        return [(job[0], job[0]) for job in read.entries]

    def _call(self, kind: str, tag: str, value: Any, *words: Any) -> Operation:
        started_ns, outcome, reply = time.monotonic_ns(), "failed", None
        if self.wants_new_connection:
            self.wants_new_connection = False
            self.close()
        try:
            self._connection.connect()
            outcome = "unknown"
            self._connection.send_command(*words)
            reply, outcome = self._connection.read_response(), "ok"
        except ResponseError as error:
            reply, outcome = str(error), "failed"
        except RedisError, OSError:
            self.close()
        times_ns = started_ns, time.monotonic_ns()
        operation = Operation(kind, tag, value, *times_ns, outcome, reply, self.name)
        self.operations.append(operation)
        return operation
