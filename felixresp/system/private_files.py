"""Create files and folders that other users of the machine cannot read.

Others never get access. The group does only in a folder that is meant to be shared with
it: one that is setgid, as Kubernetes' ``fsGroup`` makes it, or that admits the group
but not others. The umask can only take more away.
"""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from pathlib import Path


def allowed_bits(folder: Path) -> int:
    """Return the permissions that a file or folder in ``folder`` may have. Raises
    OSError."""
    mode = folder.stat().st_mode
    is_shared = mode & stat.S_ISGID or (mode & stat.S_IRWXG and not mode & stat.S_IRWXO)
    return stat.S_IRWXU | (stat.S_IRWXG if is_shared else 0)


def private_file_mode(folder: Path) -> int:
    """Return the mode for a new file in ``folder``. Raises OSError."""
    return allowed_bits(folder) & 0o666


def open_private(path: Path | str, flags: int) -> int:
    """Like ``os.open``, but a new file is private. It is also an ``opener`` for
    ``open``."""
    return os.open(path, flags, private_file_mode(Path(path).parent))


def make_private_folder(path: Path) -> None:
    """Create the folder unless it exists. Missing parents get the usual mode. Raises
    OSError."""
    parents = path.absolute().parents
    existing = next(folder for folder in parents if folder.exists())
    path.mkdir(allowed_bits(existing), parents=True, exist_ok=True)


def restrict(path: Path, allowed: int) -> None:
    """Take all but the ``allowed`` permissions from a file or folder, if this user may
    change its mode."""
    with suppress(OSError):
        status = path.stat()
        mode = stat.S_IMODE(status.st_mode)
        # Linux clears setgid at a chmod by a user who is not in the group. The group
        # would then get none of the folder's new files.
        if mode & stat.S_ISGID and not _is_root_or_in_group(status.st_gid):
            return
        if excess := mode & 0o777 & ~allowed:
            path.chmod(mode & ~excess)


def _is_root_or_in_group(group_id: int) -> bool:
    return os.geteuid() == 0 or group_id in (os.getegid(), *os.getgroups())


def is_public(path: Path) -> bool:
    """Whether the file exists, and others have any access to it."""
    try:
        return bool(path.stat().st_mode & stat.S_IRWXO)
    except OSError:
        return False


def make_private(path: Path) -> None:
    """Make a public file private, if this user may. Any other file keeps its mode,
    since its owner has chosen who may read it. Raises OSError."""
    if is_public(path):
        restrict(path, allowed_bits(path.resolve().parent))
