"""The next step after an error from a data directory's files."""

from __future__ import annotations

import errno
import os
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from felixresp.storage.base import StoreError
from felixresp.system.paths import is_folder

# Out of space: a full disk, the user's quota, or the process's file size limit.
NO_SPACE = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)


def require_directory(directory: Path) -> None:
    """Raise StoreError unless the directory exists."""
    with using(directory):
        if not is_folder(directory):
            msg = f"there is no directory {directory}"
            raise StoreError(msg)


@contextmanager
def using(directory: Path) -> Iterator[None]:
    """Raise the block's OSError as StoreError, with the next step."""
    try:
        yield
    except OSError as error:
        raise unusable(directory, error) from None


def unusable(directory: Path, error: OSError) -> StoreError:
    cause = f"cannot use {error.filename or directory}: {error.strerror or error}"
    return StoreError(f"{cause}; {next_step(directory, error)}")


def next_step(directory: Path, error: OSError) -> str:
    if error.errno in NO_SPACE:
        return "free some space and start again"
    if error.errno == errno.EROFS:
        return "mount it for writing, or pass another --dir"
    if isinstance(error, PermissionError):
        return _fix_access(directory.absolute(), Path(error.filename or directory))
    return "check the disk" if error.errno == errno.EIO else "pass another --dir"


def _fix_access(directory: Path, denied: Path) -> str:
    denied = denied.absolute()
    path = next(each for each in (denied, *denied.parents) if os.path.lexists(each))
    owner, user = _name(path.lstat().st_uid), _name(os.geteuid())
    whose = f"{path} belongs to {owner}, and this process runs as {user}"
    if not path.is_relative_to(directory):
        return f"{whose}: create {directory} for that user, or pass another --dir"
    command = "chmod -R u+rwX" if owner == user else f"chown -R {user}"
    return f"{whose}: run `{command} {shlex.quote(f'{directory}/')}`"


def _name(uid: int) -> str:
    import pwd  # noqa: PLC0415 - Windows lacks it

    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)
