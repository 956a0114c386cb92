"""A server process that a case may freeze or kill at any moment, even as it starts."""

from __future__ import annotations

import os
import signal
import socket
from collections.abc import Sequence
from pathlib import Path

from tests.support.fork_server import Forked
from tests.support.server_process import HOST, environment


class Process:
    """Starts at once and does not wait until the server listens."""

    def __init__(self, flags: Sequence[str], log: Path) -> None:
        self.log = log
        # Bound but not listening: nothing else gets the port, also between two starts.
        self._reserved = socket.socket()
        self._reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._reserved.bind((HOST, 0))
        self.port: int = self._reserved.getsockname()[1]
        # Without bytecode, a server that restarts would compile every module.
        variables = environment() | {"PYTHONDONTWRITEBYTECODE": ""}
        with open(os.devnull) as nothing, log.open("wb") as file:
            stdio = nothing.fileno(), file.fileno(), file.fileno()
            self._process = Forked([f"--port={self.port}", *flags], variables, stdio)

    @property
    def status(self) -> int | None:
        """The exit status, or None while it runs."""
        return self._process.poll()

    @property
    def last_line(self) -> str:
        return self.log.read_text(errors="replace").strip().rpartition("\n")[2]

    def send_signal(self, number: signal.Signals) -> None:
        self._process.send_signal(number)

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        self._reserved.close()
