"""The system calls of the journal, and the lock on the data directory.

Tests inject faults by giving the store their own Disk.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from felixresp.storage.base import Locked, StoreError
from felixresp.storage.local.damage.file_errors import NO_SPACE, next_step
from felixresp.system import files
from felixresp.system.private_files import make_private_folder, open_private
from felixresp.system.processes import is_running

_LOCK = "lock"


class Disk:
    """Blocking file operations, which raise OSError.

    Those on the commit path are the system calls themselves: clients wait for them, and
    a Python wrapper would cost as much as encoding a frame.
    """

    # May write only a part; returns the number of bytes written.
    pwrite: Callable[[int, bytes, int], int] = staticmethod(files.pwrite)
    # DONTNEED makes the kernel start writeback, so that the fsync that follows finds it
    # done or under way.
    fadvise: Callable[[int, int, int, int], None] = staticmethod(files.fadvise)
    sync: Callable[[int], None] = staticmethod(files.fdatasync)

    def write(self, file: int, data: bytes, offset: int) -> None:
        written = self.pwrite(file, data, offset)
        while written < len(data):
            data = data[written:]
            offset += written
            written = self.pwrite(file, data, offset)

    def truncate(self, file: int, size_bytes: int) -> None:
        os.ftruncate(file, size_bytes)

    def allocate(self, file: int, offset: int, length: int) -> None:
        files.allocate(file, offset, length)

    def free_bytes(self, directory: Path) -> int:
        """Return the disk space available to this user; 0 if the directory is gone."""
        try:
            found = os.statvfs(directory)
        except OSError:
            return 0
        return found.f_bavail * found.f_frsize

    def sync_directory(self, path: Path) -> None:
        files.sync_directory(path)

    def rename(self, old: Path, new: Path) -> None:
        old.replace(new)

    def remove(self, path: Path) -> None:
        path.unlink(missing_ok=True)


def is_full(error: OSError) -> bool:
    """Tell whether the error is a lack of space, which may end, not an I/O fault."""
    return error.errno in NO_SPACE


def used_bytes(folder: Path) -> int:
    """Return the disk space of the files in a folder, without its subfolders."""
    total = 0
    with suppress(OSError), os.scandir(folder) as entries:
        for entry in entries:
            with suppress(OSError):  # The file was renamed or removed meanwhile.
                total += entry.stat().st_blocks * 512 if entry.is_file() else 0
    return total


def write_durably(path: Path, text: str) -> None:
    """Replace a file atomically. Raises OSError."""
    new = path.with_name(path.name + ".new")
    with open(new, "w", opener=open_private) as file:
        file.write(text)
        file.flush()
        files.fsync(file.fileno())
    # Rename only after the fsync, or a crash could leave an empty file in its place.
    new.replace(path)
    files.sync_directory(path.parent)


class Lock:
    """An exclusive lock on the data directory. Raises Locked or StoreError."""

    def __init__(self, directory: Path, disk: Disk) -> None:
        self._file = -1
        try:
            _make_directory(directory, disk)
            self._file = open_private(directory / _LOCK, os.O_RDWR | os.O_CREAT)
            files.lock(self._file)
            self._write_pid()
        except BlockingIOError:
            pid = os.pread(self._file, 32, 0).decode(errors="replace").strip()
            self.release()
            msg = (
                f"{directory} is in use by process {pid or 'unknown'};"
                " stop it or pass another --dir"
            )
            raise Locked(msg) from None
        except OSError as exc:
            self.release()
            advice = next_step(directory, exc)
            msg = f"cannot write in {directory}: {exc.strerror}; {advice}"
            raise StoreError(msg) from None

    def _write_pid(self) -> None:
        """Overwrite in place, as a full disk may not give a freed block back."""
        try:
            os.ftruncate(self._file, os.pwrite(self._file, b"%d\n" % os.getpid(), 0))
        except OSError as error:
            if not is_full(error):
                raise

    def release(self) -> None:
        if self._file >= 0:
            os.close(self._file)
            self._file = -1


def lock_holder(directory: Path) -> int:
    """Return the pid that last locked the directory if it is alive, otherwise 0.

    This does not try the lock, as holding it for a moment could fail a server's start.
    """
    try:
        pid = int((directory / _LOCK).read_bytes())
    except OSError, ValueError:
        return 0
    return pid if pid > 0 and is_running(pid) else 0


def _make_directory(directory: Path, disk: Disk) -> None:
    """Create the directory and its parents so that they survive a power loss."""
    path = directory.absolute()
    new = [folder for folder in (path, *path.parents) if not folder.exists()]
    make_private_folder(directory)
    for folder in new:
        disk.sync_directory(folder.parent)
