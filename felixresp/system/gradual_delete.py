"""Free a large file's disk space in small steps.

Freeing it all at once takes a file system like ext4 a tenth of a second, and stalls the
fsync of a server on the same disk for that long.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from felixresp.system.support import IS_LINUX

if IS_LINUX:
    import fcntl

_STEP_BYTES = 4 * 2**20


@contextmanager
def freed_in_steps(path: Path) -> Iterator[None]:
    """Wrap a block that deletes or replaces ``path``, then shrink the old file."""
    # Only Linux has file leases, which tell whether another process has the file open.
    fd = _try_open(path) if IS_LINUX else None
    try:
        yield
        if fd is not None and _is_unreferenced(fd):
            with suppress(OSError):
                _shrink(fd)
    finally:
        if fd is not None:
            os.close(fd)


def _try_open(path: Path) -> int | None:
    """Open the file for writing. None if that fails: it is then freed all at once."""
    try:
        # Without O_NONBLOCK, opening a FIFO would block until it has a reader.
        return os.open(path, os.O_WRONLY | os.O_NONBLOCK)
    except OSError:
        return None


def _is_unreferenced(fd: int) -> bool:
    """Whether the file is unlinked and no other process, such as a cp, has it open.
    The kernel grants a write lease only in that case."""
    if os.fstat(fd).st_nlink:
        return False
    try:
        fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_WRLCK)
    except OSError:
        return False
    return True


def _shrink(fd: int) -> None:
    for size in range(os.fstat(fd).st_size, 0, -_STEP_BYTES):
        os.ftruncate(fd, max(size - _STEP_BYTES, 0))
        os.fdatasync(fd)  # Otherwise the server's next fsync does all the work.
