"""The import's open files: their positions, and their buffers at a fork's exit."""

from __future__ import annotations

import fcntl
import logging
import os
import stat
import weakref
from contextlib import suppress
from pathlib import Path
from typing import Any

from felixresp.tasks.worker.child.fork_safety.descriptors import (
    link_to,
    open_descriptors,
)
from felixresp.tasks.worker.child.fork_safety.objects import instances_of
from felixresp.tasks.worker.options import log

_TEXT_FILES = ("io.TextIOWrapper",)
_COMPRESSED_FILES = "gzip.GzipFile", "bz2.BZ2File", "lzma.LZMAFile"
_BINARY_FILES = "io.BufferedWriter", "io.BufferedRandom"

# The layers of a file, each with the method that passes its data to the next. A
# compressed file is complete only when it is closed.
_LAYERS = {_TEXT_FILES: "flush", _COMPRESSED_FILES: "close", _BINARY_FILES: "flush"}


class FileBuffers:
    """Writes the files' buffers when the process exits.

    Python does that as it frees each file. But after ``gc.freeze`` it never frees a
    module's globals, nor a file that a start hook or a job has put there.
    """

    def __init__(self) -> None:
        self._frozen_files: dict[tuple[str, ...], list[weakref.ref[Any]]] = {}

        # Finalizers and atexit functions run in reverse order. So this one, which is
        # older than the application's, also writes what those leave in a buffer.
        self._at_exit = weakref.finalize(self, self._write)

    def remember_files(self) -> None:
        """Call this after the import, before ``gc.freeze`` hides its files."""
        for layer in _LAYERS:
            self._frozen_files[layer] = list(map(weakref.ref, instances_of(*layer)))

    def _write(self) -> None:
        logging.shutdown()  # A handler may have a buffer of its own.

        for layer, method in _LAYERS.items():
            frozen = [reference() for reference in self._frozen_files.get(layer, ())]
            for file in *frozen, *instances_of(*layer):
                with suppress(Exception):  # The file may be closed or freed already.
                    getattr(file, method)()


def flush_buffers() -> None:
    """Write what the import has left in a buffer, or each fork would write it again.

    A compressed file keeps its header, since each fork's data must begin with one.
    """
    compressed = set(map(_descriptor_of, instances_of(*_COMPRESSED_FILES)))
    for file in instances_of(*_TEXT_FILES, *_BINARY_FILES):
        if _descriptor_of(file) not in compressed:
            with suppress(Exception):
                file.flush()


def _descriptor_of(file: Any) -> int | None:
    with suppress(Exception):  # The file may be closed, or in memory.
        return int(file.fileno())
    return None


def separate_read_positions() -> None:
    """Give this fork its own position in each file that is open for reading."""
    for descriptor in open_descriptors(stat.S_ISREG):
        with suppress(OSError):
            if _can_have_own_position(descriptor):
                _reopen(descriptor)


def warn_of_shared_positions() -> None:
    """Warn of each file that is open for reading, but keeps one position for all."""
    for file in instances_of("io.FileIO"):
        with suppress(OSError, ValueError):  # The file is closed.
            descriptor = file.fileno()
            if file.readable() and _keeps_shared_position(descriptor):
                log.warning(
                    "the import has left the file %r open for reading, and locked or"
                    " writable, so the forks of --preload share its position: open it"
                    " in an on_start hook",
                    os.readlink(link_to(descriptor)),
                )


def _keeps_shared_position(descriptor: int) -> bool:
    is_regular = stat.S_ISREG(os.fstat(descriptor).st_mode)
    return is_regular and not _can_have_own_position(descriptor)


def _can_have_own_position(descriptor: int) -> bool:
    """Tell whether the file can safely be reopened, with a position of its own.

    Forks that write would overwrite each other's data, unless the file is in append
    mode. A locked file would lose its lock.
    """
    flags = fcntl.fcntl(descriptor, fcntl.F_GETFL)
    access = flags & os.O_ACCMODE
    only_appends = access == os.O_RDWR and bool(flags & os.O_APPEND)
    if not (access == os.O_RDONLY or only_appends):
        return False

    return "\nlock:" not in Path(f"/proc/self/fdinfo/{descriptor}").read_text()


def _reopen(descriptor: int) -> None:
    # Drop the flags that would fail here: the path is a symbolic link, and not a
    # directory for a new temporary file.
    flags = fcntl.fcntl(descriptor, fcntl.F_GETFL) & ~(os.O_NOFOLLOW | os.O_TMPFILE)
    with open(os.open(link_to(descriptor), flags), "rb", buffering=0) as own:
        own.seek(os.lseek(descriptor, 0, os.SEEK_CUR))
        os.dup2(own.fileno(), descriptor, os.get_inheritable(descriptor))
