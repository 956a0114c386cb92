"""Ask whether a path exists, without mistaking an error for a no.

``Path.exists()``, ``is_dir()`` and ``glob()`` hide every error, so to them a folder
that this user may not enter is empty. These functions raise OSError instead.
"""

from __future__ import annotations

import os
import stat
from pathlib import Path


def exists(path: Path, *, follow_symlinks: bool = True) -> bool:
    return _status(path, follow_symlinks=follow_symlinks) is not None


def is_folder(path: Path) -> bool:
    status = _status(path, follow_symlinks=True)
    return status is not None and stat.S_ISDIR(status.st_mode)


def _status(path: Path, *, follow_symlinks: bool) -> os.stat_result | None:
    try:
        return path.stat(follow_symlinks=follow_symlinks)
    except FileNotFoundError, NotADirectoryError:
        return None
