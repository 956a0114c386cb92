"""Several servers over one PostgreSQL: the primary is killed, stopped or frozen.

Clients are at all of them. PostgreSQL may be away too: then nobody takes over.
"""

from __future__ import annotations

import signal
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Self

from tests.crash.load import Broken, Client, Fault, Load, read_final
from tests.crash.report import Report
from tests.support.postgresql import Pair
from tests.support.server_process import ServerProcess, free_port
from tests.support.waiting import until

SERVERS = 3
OUTAGE_S = 10.0
VISIBILITY_MS = 2000  # A claim that stands outlives a stop.
FLAGS = (
    f"--group-visibility-timeout-ms={VISIBILITY_MS}",
    "--group-max-attempts=0",
    "--checkpoint-bytes=256kb",
)


class Servers:
    """Each stays at its port, whatever becomes of it."""

    def __init__(self, directory: Path, url: str) -> None:
        self._directory = directory
        self._flags = *FLAGS, f"--store={url}"
        self._running: dict[int, ServerProcess] = {}
        for _ in range(SERVERS):
            self._start(free_port())

    @property
    def ports(self) -> Sequence[int]:
        return list(self._running)

    def owner(self, besides: int = 0) -> int:
        """Its port, when there is one; any server tells, or any but one."""
        asked = next(port for port in self._running if port != besides)
        with Client(asked).redis as client:
            port: int = client.info("server")["tcp_port"]
            return port

    def kill(self) -> None:
        port = self.owner()
        self._running[port].kill()
        self._start(port)
        self.owner()

    def pause(self) -> None:
        port = self.owner()
        process = self._running[port].process
        process.send_signal(signal.SIGSTOP)
        until(lambda: self.owner(besides=port) != port)
        process.send_signal(signal.SIGCONT)

    def stop(self) -> None:
        port = self.owner()
        self._running[port].terminate()
        self._start(port)
        self.owner()

    def _start(self, port: int) -> None:
        self._running[port] = ServerProcess.start(
            self._directory, *self._flags, port=port
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with ExitStack() as stack:
            for server in self._running.values():
                stack.callback(server.kill)


def run(kills: int, pauses: int, stops: int, outages: int = 0, seed: int = 0) -> Report:
    """Raises Broken."""
    with (
        tempfile.TemporaryDirectory() as directory,
        Pair() as pair,
        Servers(Path(directory), pair.url) as servers,
    ):

        def be_away() -> None:
            before = servers.owner()
            pair.crash(OUTAGE_S)
            if servers.owner() != before:
                msg = "a server took over because PostgreSQL was away"
                raise Broken(msg)

        faults = [
            *[Fault("kills", servers.kill, False)] * kills,
            *[Fault("pauses", servers.pause, False)] * pauses,
            *[Fault("stops", servers.stop, True)] * stops,
            *[Fault("outages of PostgreSQL", be_away, True)] * outages,
        ]
        with Load(servers.ports, producers=6, workers=6, seed=seed) as load:
            events = load.inject(faults)
            history = load.finish()
        servers.kill()
        final = read_final(servers.ports[0])
    return Report(events, history, final, VISIBILITY_MS)
