"""Files that exist only in memory."""

from __future__ import annotations

import os


def file_in_memory() -> int:
    """Open an anonymous file in memory, so that passwords never reach a disk."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create("felixresp")
    # conda-forge builds Python for older systems, without memfd_create.
    return os.open("/dev/shm", os.O_TMPFILE | os.O_RDWR, 0o600)
