"""Replace a file atomically, preserving its mode, owner, group, ACL, other extended
attributes, and the symbolic links to it.

The new file is written next to the old one and renamed, so a reader sees one version or
the other, even after a power loss. If a rename would lose something, the complete new
file is copied over the old one's content instead.
"""

from __future__ import annotations

import errno
import os
import shutil
import stat
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from felixresp.storage.local.disk import Disk
from felixresp.system import files
from felixresp.system.support import IS_POSIX

# The kernel derives these extended attributes from the file's content.
_NOT_COPIED = "security.ima", "security.evm"


def replace_file(path: Path, data: bytes, mode: int) -> None:
    """Replace the content durably, under all of the file's hard links. A new file gets
    ``mode``. Raises OSError."""
    with _locked(path), replacing(path, ".new", mode, follow_hard_links=True) as file:
        file.write(data)


@contextmanager
def _locked(path: Path) -> Iterator[None]:
    """Lock the file's folder, as a node's shards save the same file at the same time,
    through the same temporary file."""
    with ExitStack() as stack:
        with suppress(OSError):  # The folder may be unreadable, or have no locks.
            folder = Path(os.path.realpath(path)).parent
            stack.enter_context(files.locked_directory(folder, wait=True))
        yield


@contextmanager
def replacing(
    path: Path, suffix: str, mode: int, *, follow_hard_links: bool
) -> Iterator[BinaryIO]:
    """Yield a temporary file, named with ``suffix``, that replaces ``path`` if the
    block succeeds. Without ``follow_hard_links``, other hard links keep the old
    content. Raises OSError."""
    path = Path(os.path.realpath(path))
    old = _regular_file(path)
    new = path.with_name(path.name + suffix)
    new.unlink(missing_ok=True)  # A process that was killed may have left it.
    first_mode = mode if old is None else 0o600
    file = open(new, "xb", opener=lambda name, flags: os.open(name, flags, first_mode))  # noqa: SIM115

    try:
        with file:
            in_place = old is not None and _must_overwrite(
                file.fileno(), path, old, follow_hard_links=follow_hard_links
            )
            yield file
            # Sync before the rename. Otherwise a power loss could leave the file's name
            # on incomplete content, with the old content gone.
            file.flush()
            files.fsync(file.fileno())

        if not in_place and _renamed(new, path):
            return
        target = _open_and_allocate(path, new.stat().st_size)
    except BaseException:
        new.unlink(missing_ok=True)
        raise

    _overwrite(target, new)


def _regular_file(path: Path) -> os.stat_result | None:
    try:
        found = path.stat()
    except FileNotFoundError:
        return None
    if not stat.S_ISREG(found.st_mode):
        raise OSError(errno.EINVAL, "it is not a regular file")
    return found


def _must_overwrite(
    new: int, path: Path, old: os.stat_result, *, follow_hard_links: bool
) -> bool:
    """Try to copy the old file's attributes to the new one; return whether the old file
    must be overwritten in place instead of renamed over."""
    is_linked = old.st_nlink > 1
    try:
        _copy_attributes(new, path, old)
    except OSError:
        os.fchmod(new, 0o600)
        may_write = os.access(path, os.W_OK, effective_ids=True)
        if not may_write or (is_linked and not follow_hard_links):
            msg = "this user cannot keep its owner and permissions; use chown on it"
            raise OSError(errno.EPERM, msg) from None
        return True
    return is_linked and follow_hard_links


def _copy_attributes(new: int, path: Path, old: os.stat_result) -> None:
    current = os.fstat(new)
    if (current.st_uid, current.st_gid) != (old.st_uid, old.st_gid):
        os.fchown(new, old.st_uid, old.st_gid)

    wanted, inherited = _extended_attributes(path), _extended_attributes(new)
    for name in inherited.keys() - wanted.keys():
        os.removexattr(new, name)
    # The file's ACL comes last: it may remove the permission to set the others.
    for name in sorted(wanted, key=lambda name: name.startswith("system.")):
        if inherited.get(name) != wanted[name]:
            os.setxattr(new, name, wanted[name])

    if IS_POSIX and os.fstat(new).st_mode != old.st_mode:
        os.fchmod(new, stat.S_IMODE(old.st_mode))


def _extended_attributes(file: Path | int) -> dict[str, bytes]:
    names = files.extended_attributes(file)
    return {name: os.getxattr(file, name) for name in names if name not in _NOT_COPIED}


def _renamed(new: Path, path: Path) -> bool:
    """Rename durably. Returns False for a mount point, such as a single file mounted
    into a container."""
    disk = Disk()
    try:
        disk.rename(new, path)
    except OSError as error:
        if error.errno != errno.EBUSY:
            raise
        return False
    disk.sync_directory(path.parent)
    return True


def _open_and_allocate(path: Path, size: int) -> int:
    """Open the file and reserve ``size`` bytes, so that a full disk is noticed before
    the old content is touched."""
    file = os.open(path, os.O_WRONLY)
    old_size = os.fstat(file).st_size

    try:
        # The temporary file must be durable before the old content is overwritten:
        # after a crash it may be the only complete copy.
        Disk().sync_directory(path.parent)
        if size > old_size:
            files.allocate(file, old_size, size - old_size)
    except OSError:
        os.ftruncate(file, old_size)
        os.close(file)
        raise
    return file


def _overwrite(file: int, new: Path) -> None:
    """Copy ``new`` into the file. If interrupted, ``new`` remains as a complete
    copy."""
    try:
        with open(file, "wb") as target, new.open("rb") as source:
            shutil.copyfileobj(source, target)
            target.truncate()
            files.fsync(file)
    except OSError as error:
        msg = f"{error.strerror}; the complete new content is in {new}"
        raise OSError(error.errno, msg) from None

    # Only after the fsync: until then ``new`` is the only complete copy.
    new.unlink()
