"""Starts felixresp by a fork of a process that has imported it already.

Imports are nine tenths of a start, and the tests start it thousands of times. The
process that results is the real program, with two differences: it is not the caller's
child, and /proc shows the fork server's command line and memory. A test that looks at
those, or at the start itself, uses ``subprocess``.
"""

from __future__ import annotations

import atexit
import gc
import importlib
import io
import os
import pickle
import select
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import cache, partial
from tempfile import TemporaryFile
from typing import IO

from tests.support.repository import ROOT
from tests.support.waiting import WAIT_S

FELIXRESP = sys.executable, "-m", "felixresp"
_PRELOADED = (
    "felixresp.app",
    "felixresp.cli.failures",
    "felixresp.cli.flags",
    "felixresp.router.router",
    "felixresp.shards.supervisor",
    "felixresp.storage.postgresql.store",
    "lupa.lua51",
    "tests.support.forked_children",
)
_REQUEST_BYTES_MAX = 1 << 17
_RUN_TIMEOUT_S = 300
_ENVIRONMENT = {**os.environ, "PYTHONDONTWRITEBYTECODE": ""}  # No test has changed it.
_network = partial(os.readlink, "/proc/thread-self/ns/net")
_NETWORK = _network()
_starting = threading.Lock()


class Forked:
    """The part of ``subprocess.Popen`` that the tests use."""

    def __init__(
        self,
        words: Sequence[str | bytes],
        env: Mapping[str, str],
        stdio: Sequence[int],
        before: str = "",
    ) -> None:
        """``before`` is Python code that the process runs first."""
        assert _network() == _NETWORK, "a fork would be outside this network namespace"
        self.args = [*FELIXRESP, *map(os.fsdecode, words)]
        self.returncode: int | None = None
        self._lock = threading.Lock()
        self._reports, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs, _starting:
            request = pickle.dumps((self.args, dict(env), os.getcwd(), before))
            socket.send_fds(_connect()[0], [request], [*stdio, theirs.fileno()])
        self._reports.settimeout(_RUN_TIMEOUT_S)
        self.pid = int(self._reports.recv(16))

    def poll(self) -> int | None:
        with suppress(subprocess.TimeoutExpired):
            self.wait(0)
        return self.returncode

    def wait(self, timeout: float = _RUN_TIMEOUT_S) -> int:
        if self._lock.acquire(timeout=timeout):
            try:
                self._read_status(timeout)
            finally:
                self._lock.release()
        if self.returncode is None:
            raise subprocess.TimeoutExpired(self.args, timeout)
        return self.returncode

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    def _read_status(self, timeout: float) -> None:
        if self.returncode is None:
            self._reports.settimeout(timeout)
            with suppress(TimeoutError, BlockingIOError):
                self.returncode = int(self._reports.recv(16))
                self._reports.close()


def run(
    *words: str | bytes, env: Mapping[str, str] = os.environ, stdin: str = ""
) -> subprocess.CompletedProcess[str]:
    """``felixresp WORDS`` to its end, with what it printed."""
    with ExitStack() as stack:
        files: list[IO[str]] = [
            stack.enter_context(TemporaryFile("w+")) for _ in range(3)
        ]
        files[0].write(stdin)
        files[0].seek(0)
        process = Forked(words, env, [file.fileno() for file in files])
        stack.callback(process.kill)
        status = process.wait()
        for file in files:
            file.seek(0)
        out, errors = (file.read() for file in files[1:])
    return subprocess.CompletedProcess(process.args, status, out, errors)


@cache
def _connect() -> tuple[socket.socket, subprocess.Popen[bytes]]:
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:
        server = subprocess.Popen(
            [sys.executable, "-m", __name__],
            stdin=theirs,
            stdout=subprocess.DEVNULL,
            cwd=ROOT,
            env=_ENVIRONMENT,
        )
    atexit.register(server.wait, WAIT_S)
    atexit.register(ours.close)
    return ours, server


def _serve() -> None:
    """Returns in a new process, which is set up as its request asked."""
    for name in _PRELOADED:
        importlib.import_module(name)
    requests = socket.socket(fileno=os.dup(0))
    reports: dict[int, socket.socket] = {}
    wakeup, waker = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    signal.set_wakeup_fd(waker, warn_on_full_buffer=False)
    while True:
        if wakeup in select.select([requests, wakeup], [], [])[0]:
            os.read(wakeup, 4096)
            while reports and (ended := os.waitpid(-1, os.WNOHANG))[0]:
                with reports.pop(ended[0]) as report, suppress(OSError):
                    report.send(b"%d" % os.waitstatus_to_exitcode(ended[1]))
            continue
        request, descriptors, *_ = socket.recv_fds(requests, _REQUEST_BYTES_MAX, 4)
        if not request:
            for pid in reports:
                os.kill(pid, signal.SIGKILL)
            os._exit(0)
        *stdio, report = descriptors
        command, env, directory, before = pickle.loads(request)
        _load_subcommand(command[3:4])
        gc.freeze()  # Or a collection would copy every page.
        if not (pid := os.fork()):
            break
        reports[pid] = socket.socket(fileno=report)
        reports[pid].send(b"%d" % pid)
        for descriptor in stdio:
            os.close(descriptor)
    signal.set_wakeup_fd(-1)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    for unused in (requests, *reports.values()):
        unused.close()
    for number, descriptor in enumerate(stdio):
        os.dup2(descriptor, number)
    for descriptor in (*descriptors, wakeup, waker):
        os.close(descriptor)
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(env)
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        old = getattr(sys, name)  # It remembers what its descriptor was.
        raw = open(number, f"{old.mode}b", buffering=0, closefd=False)  # noqa: SIM115
        new = io.TextIOWrapper(raw, old.encoding, old.errors, write_through=True)
        setattr(sys, name, new)
    sys.orig_argv, sys.argv = command, command[2:]
    exec(before, {})


def _load_subcommand(words: list[str]) -> None:
    from felixresp.cli.subcommands import SUBCOMMANDS  # noqa: PLC0415

    for word in SUBCOMMANDS.keys() & words:
        SUBCOMMANDS[word].load()
        if word == "web":
            importlib.import_module("felixresp.tools.web.serving")
        elif word == "worker":
            importlib.import_module("felixresp.tasks.worker")


if __name__ == "__main__":
    _serve()
    from felixresp.cli import main
    from tests.support.forked_children import fork_spares

    if any(word.startswith("--shards") for word in sys.argv):
        fork_spares()
    raise SystemExit(main())
