"""Lets a forked supervisor start its shards and routers without their imports too.

Spare processes are forked before the supervisor has any state, so they are its real
children. Each waits to be told its module. /proc shows the end of its command line as
``comm``. When the spares are used up, the supervisor starts ordinary processes.
"""

from __future__ import annotations

import fcntl
import os
import pickle
import runpy
import socket
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

from felixresp.shards import supervised

_SPARES = 8
_REQUEST_BYTES_MAX = 1 << 17
_DESCRIPTORS_MAX = 32


class _Spare:
    """The part of ``subprocess.Popen`` that the supervisor uses."""

    def __init__(self, pid: int, requests: socket.socket) -> None:
        self.requests = requests
        self._pid = pid
        self._status: int | None = None

    def poll(self) -> int | None:
        if self._status is None and (ended := os.waitpid(self._pid, os.WNOHANG))[0]:
            self._status = os.waitstatus_to_exitcode(ended[1])
        return self._status

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            os.kill(self._pid, number)


def fork_spares() -> None:
    """Returns in the supervisor only."""
    spares: list[_Spare] = []
    for _ in range(_SPARES):
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        if not (pid := os.fork()):
            for unused in (ours, *(spare.requests for spare in spares)):
                unused.close()
            _run_when_asked(theirs)
        theirs.close()
        spares.append(_Spare(pid, ours))

    def start(command, **options):
        if not spares:
            return subprocess.Popen(command, **options)
        spare, descriptors = spares.pop(), options["pass_fds"]
        with spare.requests:
            request = pickle.dumps((command, options["env"], descriptors))
            socket.send_fds(spare.requests, [request], descriptors)
        return spare

    supervised.subprocess = SimpleNamespace(Popen=start, DEVNULL=subprocess.DEVNULL)


def _run_when_asked(requests: socket.socket) -> None:
    os.setpgid(0, 0)
    with requests:
        request, got, *_ = socket.recv_fds(
            requests, _REQUEST_BYTES_MAX, _DESCRIPTORS_MAX
        )
    if not request:
        os._exit(0)
    command, env, numbers = pickle.loads(request)
    # Each descriptor needs the number that it has in the supervisor.
    copies = [fcntl.fcntl(each, fcntl.F_DUPFD, max(numbers) + 1) for each in got]
    for each in got:
        os.close(each)
    for copy, number in zip(copies, numbers, strict=True):
        os.dup2(copy, number)
        os.close(copy)
    os.environ.clear()
    os.environ.update(env)
    sys.orig_argv, sys.argv = command, command[command.index("-m") + 1 :]
    Path("/proc/self/comm").write_text(" ".join(command)[-15:])
    runpy.run_module(sys.argv[0], run_name="__main__")
    sys.exit()
