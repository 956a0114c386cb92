"""The servers of one case, each behind its own proxy, and ways to wait for them."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Self
from urllib.parse import urlsplit

from redis.exceptions import RedisError

from tests.crash.faults.process import Process
from tests.storage.postgresql.messages import Message
from tests.storage.postgresql.proxy import Proxy, Verdict
from tests.support.postgresql import ALONE
from tests.support.wire import Wire

CPUS = os.cpu_count() or 1
DEADLINE_S = 25.0  # A generous reading of "within seconds".
NO_REPLY = (RedisError, OSError)  # An error reply, a closed connection or a timeout.
_POLL_S = 0.1


class Violation(Exception):
    """A promise was broken; the text says which."""


@dataclass
class Server:
    name: str
    proxy: Proxy
    process: Process
    dismissed: bool = False  # The scenario has killed or stopped it.
    unreachable: bool = False  # It is frozen or partitioned.

    def connect(self, timeout_s: float = DEADLINE_S) -> Wire:
        return Wire(self.process.port, timeout_s)

    def primary_port(self) -> int:
        """The port of the process that answers this server's clients."""
        with self.connect(2.0) as wire:
            info = wire.call("INFO", "server")
        return int(info.partition(b"tcp_port:")[2].split()[0])


class Cluster:
    """``on_message`` gets a server's name and each message that passes its proxy."""

    def __init__(
        self, url: str, logs: Path, on_message: Callable[[str, Message], Verdict]
    ) -> None:
        self.servers: dict[str, Server] = {}
        self._url = url
        self._logs = logs
        self._on_message = on_message
        self._stack = ExitStack()
        self._outage_ended_s = 0.0

    @property
    def available(self) -> list[Server]:
        servers = list(self.servers.values())
        return [s for s in servers if not s.dismissed and not s.unreachable]

    def start(self, name: str) -> None:
        port = urlsplit(self._url).port
        proxy = Proxy(port, on_message=partial(self._on_message, name))
        self._stack.enter_context(proxy)
        flags = (
            "--store=" + self._url.replace(f":{port}/", f":{proxy.port}/"),
            f"--store-allow=fsync {' '.join(ALONE)}",
            f"--dir={self._logs}",
        )
        process = Process(flags, self._logs / f"{name}.log")
        self._stack.callback(process.close)
        self.servers[name] = Server(name, proxy, process)

    def end(self, name: str, number: signal.Signals) -> None:
        """Send the signal, and wait until the process is gone."""
        server = self.servers[name]
        server.dismissed = True
        server.process.send_signal(number)
        self.wait(
            f"{name} to end after {number.name}",
            lambda: server.process.status is not None,
        )

    def end_outage(self, server: Server) -> None:
        """The deadlines of all waits start again."""
        server.proxy.partitioned = server.unreachable = False
        self._outage_ended_s = time.monotonic()

    def wait[T](self, what: str, attempt: Callable[[], T]) -> T:
        """The first true result. Raises Violation."""
        began_s, deadline_s, last = time.monotonic(), DEADLINE_S, ""
        while True:
            try:
                if result := attempt():
                    return result
            except NO_REPLY as error:
                last = f" (last: {error})"
            self.check_running()
            deadline_s = max(deadline_s, DEADLINE_S * overload())
            if time.monotonic() > max(began_s, self._outage_ended_s) + deadline_s:
                msg = f"waited {deadline_s:.0f} s for {what}{last}"
                raise Violation(msg)
            time.sleep(_POLL_S)

    def retry(self, what: str, request: Callable[[Wire], object]) -> None:
        """As a client does: on a new connection each time, until it succeeds."""

        def attempt() -> bool:
            for server in self.available[:1]:
                with server.connect() as wire:
                    request(wire)
                return True
            return False

        self.wait(what, attempt)

    def wait_for_one_primary(self, what: str = "exactly one server to serve") -> None:
        """Until the same available server answers the clients of all of them."""

        def agreed() -> bool:
            servers = self.available
            primaries = {server.primary_port() for server in servers}
            return len(primaries) == 1 and primaries <= {
                server.process.port for server in servers
            }

        self.wait(what, agreed)

    def check_running(self) -> None:
        for server in list(self.servers.values()):
            process = server.process
            if process.status is not None and not server.dismissed:
                msg = f"{server.name} ended with {process.status}: {process.last_line}"
                raise Violation(msg)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()


def overload() -> float:
    """Stretches deadlines up to fourfold when over four tasks compete for a CPU."""
    return min(os.getloadavg()[0] / (4 * CPUS), 4)
