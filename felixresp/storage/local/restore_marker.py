"""The file that keeps servers off a directory until a restore or move has finished."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from felixresp.storage.base import Unfinished
from felixresp.storage.local.damage.file_errors import using
from felixresp.system.files import fsync, sync_directory
from felixresp.system.private_files import open_private

_NAME: Final = "restore-unfinished"
_NAMES: Final = _NAME, "shards-unfinished"  # The second name is from before 0.6.0.


def refuse_unfinished(directory: Path) -> None:
    if MarkerFile(directory).read() is not None:
        raise Unfinished(str(directory), "empty the directory")


class MarkerFile:
    """Implements storage.base.RestoreMarker. The caller has locked the directory."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._path = directory / _NAME
        self.removal = f"delete {self._path}"

    def read(self) -> dict[int, int] | None:
        if not any(os.path.lexists(self._directory / name) for name in _NAMES):
            return None
        # If the marker's write was interrupted, it still counts, but has no commits.
        with suppress(OSError, ValueError, TypeError):
            return dict(json.loads(self._path.read_bytes()))
        return {}

    def write(self, commits: Mapping[int, int]) -> None:
        with self._changing(), open(self._path, "w", opener=open_private) as file:
            json.dump(list(commits.items()), file)
            file.flush()
            fsync(file.fileno())

    def remove(self) -> None:
        with self._changing():
            for name in _NAMES:
                (self._directory / name).unlink(missing_ok=True)

    def close(self) -> None:
        """Nothing stays open."""

    @contextmanager
    def _changing(self) -> Iterator[None]:
        with using(self._directory):
            yield
            sync_directory(self._directory)
