"""Reap the orphans that process 1 of a container inherits."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress


def reap_orphans(is_awaited: Callable[[int], bool]) -> None:
    """Reap the children that have ended, up to the first whose exit status other code
    awaits. That one hides the rest until it is reaped, so call this periodically."""
    with suppress(ChildProcessError):
        while ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            if is_awaited(ended.si_pid):
                return
            os.waitpid(ended.si_pid, os.WNOHANG)
