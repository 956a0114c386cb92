"""End the processes that a command leaves behind, such as a worker in the background.

On Linux they become our children when their parents end. Elsewhere none is found.
"""

from __future__ import annotations

import os
import signal

from felixresp.clock import seconds
from felixresp.system.orphans import adopt_orphans, reap_orphans
from felixresp.system.processes import list_processes
from felixresp.system.support import IS_LINUX

_GRACE_S = 5  # Between SIGTERM and SIGKILL.
_POLL_S = 0.1


class Leftovers:
    """Adopts and ends a command's orphans.

    Create it before the command starts. SIGCHLD must be blocked.
    """

    def __init__(self) -> None:
        self._spared = _children()
        adopt_orphans()

    def reap(self, command_pid: int) -> None:
        """Reap the orphans that have ended, or a test would see them as running."""
        if IS_LINUX:
            reap_orphans(lambda pid: pid == command_pid or pid in self._spared)

    def end(self) -> None:
        """Terminate the orphans, then kill those that stay. Call this after the command
        has been reaped."""
        kill_at, terminated = seconds() + _GRACE_S, set[int]()
        while pids := _children() - self._spared:
            for pid in pids:
                try:
                    if seconds() >= kill_at:
                        os.kill(pid, signal.SIGKILL)
                    elif pid not in terminated:
                        os.kill(pid, signal.SIGTERM)
                except PermissionError:  # The process runs as another user.
                    self._spared.add(pid)
            terminated |= pids

            signal.sigtimedwait([signal.SIGCHLD], _POLL_S)
            for pid in pids:
                os.waitpid(pid, os.WNOHANG)


def _children() -> set[int]:
    return {pid for pid, parent, _ in list_processes() if parent == os.getpid()}
