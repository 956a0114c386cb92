"""End a process when its parent ends."""

from __future__ import annotations

import ctypes
import os
import signal
import threading
from typing import Final

from felixresp.system.libc import libc

_PR_SET_PDEATHSIG: Final = 1
_POLL_S: Final = 0.1


def end_with_parent(parent_pid: int) -> None:
    """Have this process killed when its parent ends; exit now if it has ended.

    On Linux the kernel does it, even while a thread holds the GIL. Elsewhere a thread
    does it, which has to wait for the GIL.
    """
    prctl = getattr(libc(), "prctl", None)
    is_set = prctl and prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL)) == 0

    # Check after prctl(): in the other order, the parent could end unnoticed in
    # between.
    if os.getppid() != parent_pid:
        os._exit(1)
    if not is_set:
        threading.Thread(target=_watch, args=(parent_pid,), daemon=True).start()


def _watch(parent_pid: int) -> None:
    never = threading.Event()
    while os.getppid() == parent_pid:
        never.wait(_POLL_S)
    os.kill(os.getpid(), signal.SIGKILL)
