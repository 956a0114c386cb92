"""Durability, preallocation and locks of files, on each system. All raise OSError.

On Linux, names such as ``fdatasync`` and ``pwrite`` are the functions of ``os`` itself.
Clients wait for them, and a wrapper would cost as much as encoding a journal frame.
"""

from __future__ import annotations

import ctypes
import errno
import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, cast

from felixresp.system.libc import libc
from felixresp.system.support import IS_POSIX

if IS_POSIX:
    import fcntl

_FULL_FSYNC: Final[int] = getattr(fcntl, "F_FULLFSYNC", 0) if IS_POSIX else 0
_UNSUPPORTED: Final = (errno.ENOTSUP, errno.EINVAL, errno.ENOTTY)
_PUNCH_HOLE: Final = 0x03  # FALLOC_FL_PUNCH_HOLE, with FALLOC_FL_KEEP_SIZE.
DONTNEED: Final[int] = getattr(os, "POSIX_FADV_DONTNEED", 0)


def _full_fsync(file: int) -> None:
    """Flush the file with F_FULLFSYNC, since the fsync of macOS leaves the data in the
    drive's cache."""
    try:
        fcntl.fcntl(file, _FULL_FSYNC)
    except OSError as error:
        # Fall back only if F_FULLFSYNC is unsupported. After an I/O error, an fsync
        # could succeed although the data is lost.
        if error.errno not in _UNSUPPORTED:
            raise
        os.fsync(file)  # The most that this file system offers.


fsync: Callable[[int], None] = _full_fsync if _FULL_FSYNC else os.fsync
fdatasync: Callable[[int], None] = (
    _full_fsync if _FULL_FSYNC else getattr(os, "fdatasync", os.fsync)
)
# Windows imports the journal's modules for the tools' help, but never runs them.
pwrite = cast("Callable[[int, bytes, int], int]", getattr(os, "pwrite", None))
fadvise: Callable[[int, int, int, int], None] = getattr(
    os, "posix_fadvise", lambda *_: None
)


def sync_directory(path: Path) -> None:
    """Make the directory's entries durable. Does nothing on Windows, which cannot open
    a directory."""
    if IS_POSIX:
        with _opened(path) as directory:
            fsync(directory)


def allocate(file: int, offset: int, length: int) -> None:
    """Reserve disk space for this range. No content changes."""
    if hasattr(os, "posix_fallocate"):
        os.posix_fallocate(file, offset, length)
        return
    position, end = os.lseek(file, 0, os.SEEK_CUR), offset + length
    size = os.lseek(file, 0, os.SEEK_END)
    while size < end:
        size += os.write(file, bytes(min(end - size, 2**20)))
    os.lseek(file, position, os.SEEK_SET)


def punch_holes(file: int, ranges: Iterable[tuple[int, int]]) -> None:
    """Free the disk space of each (offset, length), which then reads as zeros."""
    library = libc()
    call = getattr(library, "fallocate64", None) or getattr(library, "fallocate", None)
    if call is None:  # Only Linux has fallocate().
        raise OSError(errno.ENOTSUP, os.strerror(errno.ENOTSUP))
    for offset, length in ranges:
        if call(file, _PUNCH_HOLE, ctypes.c_int64(offset), ctypes.c_int64(length)):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def lock(file: int, *, wait: bool = False) -> None:
    """Lock until the descriptor is closed. Raises BlockingIOError if it is locked."""
    fcntl.flock(file, fcntl.LOCK_EX | (0 if wait else fcntl.LOCK_NB))


@contextmanager
def locked_directory(path: Path, *, wait: bool) -> Iterator[None]:
    """Hold ``lock`` for the block. Windows has no such lock."""
    if not IS_POSIX:
        yield
        return
    with _opened(path) as directory:
        lock(directory, wait=wait)
        yield


def has_record_lock(file: int) -> bool:
    """Whether another process has locked a part of the file, as LMDB does."""
    try:
        fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError, PermissionError:
        return True
    return False


def extended_attributes(file: Path | int) -> list[str]:
    """The names of the file's extended attributes. Python reads them only on Linux."""
    try:
        return os.listxattr(file) if hasattr(os, "listxattr") else []
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return []


@contextmanager
def _opened(directory: Path) -> Iterator[int]:
    file = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield file
    finally:
        os.close(file)
