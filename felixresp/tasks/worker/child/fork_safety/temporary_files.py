"""The import's temporary files and directories, which all forks use."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import Any

from felixresp.tasks.worker.child.fork_safety.objects import instances_of


class TemporaryFiles:
    """Leaves their deletion to the preloading process, which outlives the forks.

    Create this after the import. ``tempfile`` has no public way to keep a file.
    """

    def __init__(self) -> None:
        directories = instances_of("tempfile.TemporaryDirectory")
        self._directories = [one for one in directories if _deletes_itself(one)]

        closers = instances_of("tempfile._TemporaryFileCloser")
        self._file_closers = [closer for closer in closers if closer.delete]

    def keep(self) -> None:
        """Keep this fork from deleting them, at its exit or in a stop hook."""
        for directory in self._directories:
            directory._finalizer.detach()
            directory._rmtree = lambda *_, **__: None

        for closer in self._file_closers:
            closer.delete = False

    def delete(self) -> None:
        """Call this in the preloading process, when the last fork has ended."""
        for directory in self._directories:
            with suppress(OSError):
                directory.cleanup()

        for closer in self._file_closers:
            with suppress(OSError):
                os.unlink(closer.name)


def _deletes_itself(directory: Any) -> bool:
    """Tell whether a TemporaryDirectory is deleted at exit. It is not if its finalizer
    is detached, or with ``delete=False``."""
    finalizer = getattr(directory, "_finalizer", None)  # A subclass may have none.
    return bool(finalizer and finalizer.alive and getattr(directory, "_delete", True))
