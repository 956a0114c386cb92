"""End the processes that a command leaves behind, such as a worker in the background.

On Linux they become our children when their parents end. Elsewhere none is found.
"""

from __future__ import annotations

import ctypes
import os
import signal
from contextlib import suppress
from pathlib import Path

from felixresp.clock import seconds
from felixresp.system.libc import libc
from felixresp.system.orphans import reap_orphans
from felixresp.system.support import IS_LINUX

_PR_SET_CHILD_SUBREAPER = 36
_GRACE_S = 5  # Between SIGTERM and SIGKILL.
_POLL_S = 0.1


class Leftovers:
    """Create it before the command starts. SIGCHLD must be blocked."""

    def __init__(self) -> None:
        self._spared = _children()
        if IS_LINUX:
            libc().prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1))

    def reap(self, command_pid: int) -> None:
        """Reap the orphans that have ended, or a test would see them as running."""
        if IS_LINUX:
            reap_orphans(lambda pid: pid == command_pid or pid in self._spared)

    def end(self) -> None:
        """Call this after the command has been reaped."""
        kill_at, terminated = seconds() + _GRACE_S, set[int]()
        while pids := _children() - self._spared:
            for pid in pids:
                try:
                    if seconds() >= kill_at:
                        os.kill(pid, signal.SIGKILL)
                    elif pid not in terminated:
                        os.kill(pid, signal.SIGTERM)
                except PermissionError:  # It runs as another user.
                    self._spared.add(pid)
            terminated |= pids
            signal.sigtimedwait([signal.SIGCHLD], _POLL_S)
            for pid in pids:
                os.waitpid(pid, os.WNOHANG)


def _children() -> set[int]:
    found = set()
    for process in Path("/proc").glob("[0-9]*") if IS_LINUX else ():
        with suppress(OSError):  # It has ended.
            fields = (process / "stat").read_bytes().rpartition(b")")[2].split()
            if int(fields[1]) == os.getpid():
                found.add(int(process.name))
    return found
