"""List this process's open file descriptors."""

from __future__ import annotations

import os
from collections.abc import Callable


def open_descriptors(is_wanted_mode: Callable[[int], bool]) -> dict[int, int]:
    """Return the inode of each descriptor of one type, such as ``stat.S_ISSOCK``."""
    inodes = {}
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        try:
            status = os.fstat(descriptor)
        except OSError:  # The listing's own descriptor is closed by now.
            continue
        if is_wanted_mode(status.st_mode):
            inodes[descriptor] = status.st_ino
    return inodes


def link_to(descriptor: int) -> str:
    """Return the symbolic link to a descriptor's file, even a deleted file."""
    return f"/proc/self/fd/{descriptor}"
