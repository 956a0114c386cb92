"""Keep a backup that an incomplete one is about to replace.

The older backup may have the only copy of the damaged entries, and a nightly job would
otherwise overwrite it.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Sequence
from itertools import chain, count
from pathlib import Path

from felixresp.storage.base import StoreError
from felixresp.storage.checkpoint.backup_file import BackupFile
from felixresp.storage.checkpoint.backup_folder import INDEX, read_index
from felixresp.storage.checkpoint.missing_payloads import MissingPayload
from felixresp.system.files import fsync, sync_directory
from felixresp.system.private_files import make_private, make_private_folder

_NAME = "before-damage"


def keep_older(path: Path, missing: Sequence[MissingPayload]) -> Path | None:
    """Copy the backup at ``path`` aside, unless it lacks all of ``missing`` too, and
    return where to. Raises OSError."""
    if not missing:
        return None

    try:
        files = read_index(path) if path.is_dir() else [path]
        missing_before = [each for file in files for each in BackupFile(file).missing]
    except StoreError:  # No usable backup is there, so there is nothing to keep.
        return None
    if _identities(missing) <= _identities(missing_before):
        return None

    name = str(path / _NAME) if path.is_dir() else f"{path}.{_NAME}"
    names = chain([name], (f"{name}-{number}" for number in count(2)))
    target = Path(next(each for each in names if not os.path.lexists(each)))

    # Copy under a temporary name, and rename only after the fsyncs. Otherwise a crash
    # could leave a partial copy under the name of a complete one.
    unfinished = Path(f"{name}.unfinished")
    _remove(unfinished)
    try:
        if path.is_dir():
            make_private_folder(unfinished)
            for file in [*files, path / INDEX]:
                _copy(file, unfinished / file.name)
            sync_directory(unfinished)
        else:
            _copy(path, unfinished)
        unfinished.rename(target)
    finally:
        _remove(unfinished)
    # The copy's name must be durable before the caller replaces the original, or a
    # crash could lose the older backup.
    sync_directory(target.absolute().parent)
    return target


def _identities(missing: Sequence[MissingPayload]) -> set[tuple[int, bytes, int]]:
    return {(each.db, each.key, each.first) for each in missing}


def _copy(source: Path, target: Path) -> None:
    """Copy a file durably. A link would not do: some files are replaced in place."""
    target.touch(0o600, exist_ok=False)
    with source.open("rb") as old, target.open("wb") as new:
        shutil.copyfileobj(old, new)
        new.flush()
        fsync(new.fileno())
    shutil.copystat(source, target)
    make_private(target)


def _remove(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)
