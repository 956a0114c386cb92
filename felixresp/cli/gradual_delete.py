"""Gives the room of a large file back to the disk little by little.

To free it at once takes a file system like ext4 a tenth of a second, and a server that
syncs to the same disk waits for that.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from fcntl import F_SETLEASE, F_WRLCK, fcntl
from pathlib import Path

_STEP_BYTES = 4 * 2**20


@contextmanager
def freed_in_steps(path: Path) -> Iterator[None]:
    """For a block that removes or replaces this file."""
    file = _opened(path)
    try:
        yield
        if file is not None and _is_only_ours(file):
            with suppress(OSError):
                _shrink(file)
    finally:
        if file is not None:
            os.close(file)


def _opened(path: Path) -> int | None:
    """Nothing if it is not there, or not ours: then it goes as it will."""
    try:
        # Without O_NONBLOCK, a pipe would wait for somebody who reads it.
        return os.open(path, os.O_WRONLY | os.O_NONBLOCK)
    except OSError:
        return None


def _is_only_ours(file: int) -> bool:
    """It has no name any more, and nobody else has it open, to copy it elsewhere."""
    if os.fstat(file).st_nlink:
        return False
    try:
        fcntl(file, F_SETLEASE, F_WRLCK)
    except OSError:
        return False
    return True


def _shrink(file: int) -> None:
    for size in range(os.fstat(file).st_size, 0, -_STEP_BYTES):
        os.ftruncate(file, max(size - _STEP_BYTES, 0))
        os.fdatasync(file)  # Else the next sync of a server has all of it to do.
