"""Make room for a repaired store's files, and put them in place.

The repair takes effect when the new ``data.mdb`` is renamed over the old one. Until
then the old store is unchanged, but for one more empty segment; from then on, only that
segment is read.
"""

from __future__ import annotations

import os
import secrets
import shutil
from contextlib import suppress
from itertools import count
from pathlib import Path

from felixresp.config import MiB
from felixresp.storage.base import StoreError
from felixresp.storage.formats.frames import (
    encode_segment,
    segment_numbers,
    segment_path,
)
from felixresp.storage.local.disk import Disk
from felixresp.storage.local.lmdb_file import database_path
from felixresp.system.files import fsync, sync_directory
from felixresp.system.paths import exists, is_folder
from felixresp.system.private_files import (
    make_private_folder,
    open_private,
    private_file_mode,
)

REPORT_FILE = "report.txt"
_SCRATCH = "repairing"
_SPARE_BYTES = 8 * MiB
_SALT_BYTES = 16


def scratch_folder(folder: Path) -> Path:
    """Return where the new store is built: on the file system of the database."""
    beside = database_path(folder).resolve().parent
    return (beside if is_folder(beside) else folder) / _SCRATCH


def require_space(scratch: Path, data_bytes: int) -> None:
    needed = data_bytes + data_bytes // 8 + _SPARE_BYTES
    if (free := Disk().free_bytes(scratch)) < needed:
        msg = (
            f"a repair needs about {needed // MiB + 1} MiB for its copy, and"
            f" {scratch.parent} has {free // MiB} MiB free; free some space, or copy"
            " the directory to a larger disk and repair it there"
        )
        raise StoreError(msg)


def install(folder: Path, database: Path, segment: int, report: str) -> Path:
    """Put a repaired database in place; return the folder with the damaged files."""
    target = database_path(folder).resolve()
    segments = [segment_path(folder, number) for number in segment_numbers(folder)]
    old = [path for path in (target, *segments) if exists(path)]
    model = old[0] if old else folder  # New files get its owner and mode.

    # Keep the damaged files first: the steps below replace or delete them.
    aside = keep_aside(folder, old, report)

    # The new database continues in this segment, so the segment must be durable before
    # the rename. Otherwise a crash could leave a store without its journal.
    header = encode_segment(segment, secrets.token_bytes(_SALT_BYTES))
    write_file(
        segment_path(folder, segment), header, segments[0] if segments else model
    )
    if not exists(target.parent):
        _make_folder(target.parent, model)
    _replace(database, target, model)

    # Delete the old segments only after the rename, as the old database needs them.
    # The segments must go: a server would recycle them, and so overwrite the kept
    # files, which are hard links to them.
    for path in segments:
        path.unlink()
    sync_directory(folder)
    return aside


def keep_aside(folder: Path, paths: list[Path], report: str) -> Path:
    """Link or copy the files into a new folder, with the report, and return it."""
    names = (folder / f"damaged-{number}" for number in count(1))
    aside = next(path for path in names if not os.path.lexists(path))
    model = paths[0] if paths else folder
    _make_folder(aside, model)

    for path in paths:
        try:
            os.link(path, aside / path.name)
        except OSError:  # Another file system, or one without links.
            copy = aside / f"{path.name}.new"
            with path.open("rb") as old, open(copy, "xb", opener=open_private) as new:
                shutil.copyfileobj(old, new)
            _replace(copy, aside / path.name, path)

    write_file(aside / REPORT_FILE, report.encode(errors="backslashreplace"), model)
    return aside


def write_file(path: Path, data: bytes, model: Path) -> None:
    """Replace a file durably, by one with the owner and mode of ``model``."""
    new = path.with_name(f"{path.name}.new")
    new.unlink(missing_ok=True)
    with open(new, "xb", opener=open_private) as file:
        file.write(data)
    _replace(new, path, model)


def take_owner(path: Path, model: Path) -> None:
    """Give a file the owner of ``model``, and its group if possible. Raises OSError if
    the owner cannot be set."""
    wanted = model.stat()
    if path.stat().st_uid != wanted.st_uid:
        os.lchown(path, wanted.st_uid, -1)
    with suppress(PermissionError):
        os.lchown(path, -1, wanted.st_gid)


def _replace(new: Path, target: Path, model: Path) -> None:
    new.chmod(model.stat().st_mode & private_file_mode(target.parent))
    take_owner(new, model)
    # Sync before the rename, or a power cut could leave the target with partial data.
    # The rename itself is durable only once the folder is synced.
    with new.open("rb") as file:
        fsync(file.fileno())
    new.replace(target)
    sync_directory(target.parent)


def _make_folder(path: Path, owner: Path) -> None:
    make_private_folder(path)
    take_owner(path, owner)
    sync_directory(path.parent)
