"""Starts the servers for the scenarios over TCP: as a process, or in this one.

A factory outlives its servers: one started after a kill finds what its store kept.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Protocol

from felixresp.config import Settings, Value
from tests.server.running import RunningServer
from tests.support.memory_store import Deferred, MemoryStore
from tests.support.server_process import ServerProcess

Running = ServerProcess | RunningServer


class ServerFactory(Protocol):
    def start(self, **settings: Value) -> Running: ...


class ProcessFactory:
    """The real thing, and its directory, or the store that flags name."""

    def __init__(self, directory: Path, *flags: str) -> None:
        self._directory = directory / "data"
        self._flags = flags

    def start(self, **settings: Value) -> ServerProcess:
        flags = [
            word
            for name, value in settings.items()
            for word in (f"--{name.replace('_', '-')}", str(value))
        ]
        return ServerProcess.start(self._directory, *self._flags, *flags)


class MemoryFactory:
    def __init__(self, deferred: Deferred | None = None) -> None:
        self._store = MemoryStore(Settings(), deferred)

    def start(self, **settings: Value) -> RunningServer:
        return RunningServer(self._store, **settings)


FACTORIES: dict[str, Callable[[Path], ServerFactory]] = {
    "process": ProcessFactory,
    "memory": lambda _: MemoryFactory(),
    "memory late": lambda _: MemoryFactory(deferred=Deferred(ticks=3)),
}
