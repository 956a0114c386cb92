"""Reap the orphans that process 1 of a container, or a subreaper, inherits."""

from __future__ import annotations

import ctypes
import os
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from felixresp.system.libc import libc
from felixresp.system.support import IS_LINUX

_PR_SET_CHILD_SUBREAPER: Final = 36


def adopt_orphans() -> bool:
    """Become the parent of each descendant that loses its own, which only Linux allows.
    Return whether that has worked."""
    return IS_LINUX and not libc().prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1))


def reap_orphans(is_awaited: Callable[[int], bool]) -> None:
    """Reap the children that have ended, up to the first whose exit status other code
    awaits. waitid() shows no further child until that one is reaped, so call this
    periodically."""
    with suppress(ChildProcessError):
        while ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            if is_awaited(ended.si_pid):
                return
            os.waitpid(ended.si_pid, os.WNOHANG)
