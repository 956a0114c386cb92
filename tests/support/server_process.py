"""A server as a process of its own, for the tests that kill it.

``start`` returns when the server has said that it listens, never before. What the
server prints is kept in ``lines``: a thread reads it, so a full pipe cannot stop it.
"""

from __future__ import annotations

import os
import queue
import random
import re
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from types import TracebackType
from typing import IO, Self

from tests.support.fork_server import FELIXRESP, Forked
from tests.support.needs import require

HOST = "127.0.0.1"
START_TIMEOUT_S = 120.0  # a recovery under strace on a busy machine
_TICKS_PER_S = os.sysconf("SC_CLK_TCK")
_PORT_STEP = 32  # The most processes that get ports of their own.
_DICE = random.SystemRandom()
_given: set[int] = set()
SETTINGS: dict[str, str] = {}  # variables of every server, beside its flags
ADDRESS = re.compile(r"127\.0\.0\.1:(\d+)")
_READY = re.compile(f"(?:ready|standing by) on {ADDRESS.pattern}")
_REDIS_READY = "Ready to accept connections"


class DidNotStart(Exception):
    """The process ended, or said nothing in time; holds what it printed."""


class ServerProcess:
    """One running server. Ends it when the ``with`` block is left."""

    forks = False  # pytest sets it. Benchmarks must measure an ordinary process.

    def __init__(
        self, command: Sequence[str], ready: re.Pattern[str], *, fork: bool = True
    ) -> None:
        """``fork`` allows a quick start of felixresp: see fork_server.py."""
        self.lines: list[str] = []
        self.port = 0
        began = time.monotonic()
        ours, theirs = os.pipe()
        output = open(ours, errors="replace")  # noqa: SIM115  # The thread closes it.
        env = environment()
        with open(os.devnull) as nothing, open(theirs, "w") as pipe:
            if fork and self.forks and tuple(command[:3]) == FELIXRESP:
                stdio = nothing.fileno(), theirs, theirs
                self.process = Forked(command[3:], env, stdio)
            else:
                self.process = subprocess.Popen(
                    command, stdin=nothing, stdout=pipe, stderr=pipe, env=env
                )
        self._ready: queue.SimpleQueue[re.Match[str] | None] = queue.SimpleQueue()
        self._reader = threading.Thread(
            target=self._read, args=(output, ready), daemon=True
        )
        self._reader.start()
        self._wait_until_ready(command)
        self.start_s = time.monotonic() - began

    @classmethod
    def start(
        cls,
        directory: Path,
        *flags: str,
        port: int = 0,
        wrapper: Sequence[str] = (),
        file: Path | None = None,
        fork: bool = True,
    ) -> Self:
        """felixresp on ``directory``, with the settings in ``file``; ``wrapper`` goes
        before it (strace -D ...)."""
        command = [*wrapper, *FELIXRESP]
        command += [] if file is None else [str(file)]
        command += ["--port", str(port), "--dir", str(directory), *flags]
        return cls(command, _READY, fork=fork)

    @classmethod
    def start_redis(
        cls,
        directory: Path,
        *flags: str,
        port: int = 0,
        wrapper: Sequence[str] = (),
        program: str = "redis-server",
    ) -> Self:
        """Every write is synced. The redis-server on the PATH may be of any version."""
        require(program)
        port = port or free_port()
        command = [*wrapper, program, "--port", str(port)]
        command += ["--dir", str(directory)]
        command += ["--save", "", "--appendonly", "yes", "--appendfsync", "always"]
        server = cls([*command, *flags], re.compile(_REDIS_READY))
        server.port = port
        return server

    @property
    def pid(self) -> int:
        return self.process.pid

    @property
    def cpu_s(self) -> float:
        """What its threads have used so far, in steps of 10 ms."""
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / _TICKS_PER_S

    @property
    def url(self) -> str:
        return f"redis://{HOST}:{self.port}"

    def logged(self, *texts: str) -> int:
        """Count the lines printed so far that contain all these texts."""
        return sum(all(text in line for text in texts) for line in self.lines)

    def memory_bytes(self, field: str) -> int:
        """A size from the kernel's status of the process, such as VmData."""
        # A fork also has all that earlier tests made the fork server import.
        assert not isinstance(self.process, Forked), "start it with fork=False"
        status = Path(f"/proc/{self.pid}/status").read_text()
        return int(status.partition(f"{field}:")[2].split()[0]) * 1024

    def kill(self) -> None:
        """SIGKILL, as a crash; back when the process is gone."""
        self._end(signal.SIGKILL)

    def terminate(self) -> int:
        """SIGTERM, as an orderly stop; the exit status."""
        return self._end(signal.SIGTERM)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.kill()

    def _end(self, number: signal.Signals) -> int:
        if self.process.poll() is None:
            self.process.send_signal(number)
        status = self.process.wait()
        # The pipe ends when its last holder does, a wrapper's tracer included.
        self._reader.join()
        return status

    def _read(self, output: IO[str], ready: re.Pattern[str]) -> None:
        with output:
            for line in output:
                self.lines.append(line.rstrip("\n"))
                if self.port == 0 and (found := ready.search(line)):
                    self._ready.put(found)
        self._ready.put(None)

    def _wait_until_ready(self, command: Sequence[str]) -> None:
        try:
            found = self._ready.get(timeout=START_TIMEOUT_S)
        except queue.Empty:
            found = None
        if found is None:
            self._end(signal.SIGKILL)
            msg = "\n".join([" ".join(command), *self.lines])
            raise DidNotStart(msg)
        if found.groups():
            self.port = int(found[1])


def free_port() -> int:
    """Never the same one twice: who got it first may not listen there yet.

    For that reason it is also below the kernel's ephemeral ports, and each process has
    numbers of its own.
    """
    while True:
        number = _DICE.randrange(_reserved_port() + _PORT_STEP, 32_000, _PORT_STEP)
        if number not in _given:
            with suppress(OSError), socket.create_server((HOST, number)):
                _given.add(number)
                return number


@cache
def _reserved_port() -> int:
    """A port that this process holds until it ends, so that test runs side by side
    count from different ones."""
    ports = range(11_000, 11_000 + _PORT_STEP)
    for port in ports:
        with suppress(OSError), socket.socket() as held:
            held.bind((HOST, port))
            held.detach()
            return port
    return _DICE.choice(ports)


def environment() -> dict[str, str]:
    """This one, without settings for felixresp that a developer may have set."""
    kept = {k: v for k, v in os.environ.items() if not k.startswith("FELIX_")}
    return kept | {"PYTHONUNBUFFERED": "1"} | SETTINGS
