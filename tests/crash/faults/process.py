"""Server processes, forked from one that has imported felixresp already.

Importing is most of what a start costs, and a full run starts thousands of servers.
"""

from __future__ import annotations

import multiprocessing
import os
import runpy
import signal
import socket
import sys
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from tests.support.server_process import HOST, environment

_CONTEXT = multiprocessing.get_context("forkserver")
_CONTEXT.set_forkserver_preload(
    [__name__, "felixresp.cli", "felixresp.app", "felixresp.storage.postgresql.store"]
)
_LOCK = threading.Lock()  # multiprocessing reads exit statuses without one.


class Process:
    """Starts at once and does not wait until the server listens."""

    def __init__(self, flags: Sequence[str], log: Path) -> None:
        self.log = log
        # Bound but not listening: nothing else gets the port, also between two starts.
        self._reserved = socket.socket()
        self._reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._reserved.bind((HOST, 0))
        self.port: int = self._reserved.getsockname()[1]
        log.write_bytes(b"")
        # Without bytecode, a server that restarts would compile every module.
        variables = environment() | {"PYTHONDONTWRITEBYTECODE": ""}
        arguments = [f"--port={self.port}", *flags], log, variables
        self._process = _CONTEXT.Process(target=_serve, args=arguments, daemon=True)
        with _LOCK:
            self._process.start()

    @property
    def status(self) -> int | None:
        """The exit status, or None while it runs."""
        with _LOCK:
            return self._process.exitcode

    @property
    def last_line(self) -> str:
        return self.log.read_text(errors="replace").strip().rpartition("\n")[2]

    def send_signal(self, number: signal.Signals) -> None:
        if self.status is None:
            with suppress(ProcessLookupError):
                os.kill(self._process.pid, number)

    def close(self) -> None:
        self.send_signal(signal.SIGKILL)
        self._reserved.close()


def _serve(flags: Sequence[str], log: Path, variables: Mapping[str, str]) -> None:
    with log.open("ab") as file:
        os.dup2(file.fileno(), 1)
        os.dup2(file.fileno(), 2)
    os.environ.clear()
    os.environ.update(variables)
    # A deposed server executes its own command line again.
    sys.argv = ["felixresp", *flags]
    sys.orig_argv = [sys.executable, "-m", *sys.argv]
    runpy.run_module("felixresp", run_name="__main__")
