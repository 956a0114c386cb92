"""Repair a data directory, with all its shards."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from felixresp.engine.errors import UnknownTag
from felixresp.storage.base import Corrupt, LaterRelease, Locked, StoreError
from felixresp.storage.checkpoint.image import WriteFailed
from felixresp.storage.formats.codec import Undecodable, UnknownChange
from felixresp.storage.formats.fields import describe_unknown
from felixresp.storage.local.damage.file_errors import require_directory, unusable
from felixresp.storage.local.disk import Disk, Lock, lock_holder
from felixresp.storage.local.permissions import make_store_private
from felixresp.storage.local.repair import files
from felixresp.storage.local.repair.folder import FolderRepair
from felixresp.storage.local.repair.origin import was_used
from felixresp.storage.local.repair.pages.shapes import MISFITS
from felixresp.storage.local.repair.report import DAMAGED, Progress
from felixresp.storage.local.shards.shard_file import has_map, used_folders
from felixresp.storage.local.shards.shard_identity import IDENTITY_FILE, has_data
from felixresp.storage.local.shards.shard_repair import find_layout
from felixresp.storage.local.stored_users import DamagedUsers, StoredUsers
from felixresp.system.paths import exists


class Repair:
    """A repair that is ready to be installed."""

    def __init__(
        self, directory: Path, folders: list[FolderRepair], rewrites: dict[Path, str]
    ) -> None:
        self._directory = directory
        self._folders = [each for each in folders if not each.report.is_empty]
        self._rewrites = rewrites
        # These files stay as they are. Dropping one would undo revocations, so the
        # operator must decide that.
        self.damaged_users = [
            damage for each in folders if (damage := _find_damaged_users(each.folder))
        ]

    @property
    def is_lossless(self) -> bool:
        return all(each.report.is_lossless for each in self._folders)

    def lines(self) -> list[str]:
        """Return the report; it is empty if there is nothing to repair."""
        lines = list(map(self._describe, self._rewrites))
        for each in self._folders:
            shard = "" if each.folder == self._directory else f"{each.folder.name}: "
            lines += [shard + line for line in (*each.report.lines(), each.kept)]
        return lines

    def _describe(self, path: Path) -> str:
        return f"{DAMAGED}: {path.relative_to(self._directory)}, which is written again"

    def install(self) -> list[Path]:
        """Install the repair, and return the folders in which the damaged files are
        kept. Raises OSError."""
        make_store_private(self._directory)
        kept = [each.install() for each in self._folders]
        for path, text in self._rewrites.items():
            old = [path] if exists(path) else []
            # Keep the old file before it is replaced, or it would be lost.
            kept.append(files.keep_aside(path.parent, old, self._describe(path) + "\n"))
            files.write_file(path, text.encode(), path if old else path.parent)
        return kept


def _find_damaged_users(folder: Path) -> DamagedUsers | None:
    try:
        StoredUsers(folder).load()
    except DamagedUsers as damage:
        return damage
    return None


@contextmanager
def prepared(directory: Path, progress: Progress = lambda _: None) -> Iterator[Repair]:
    """Lock the directory, and prepare its repair. Raises StoreError, OSError."""
    require_directory(directory)
    if not any(has(directory) for has in (has_data, has_map, used_folders, was_used)):
        msg = f"{directory} has no data of felixresp; name the server's --dir"
        raise StoreError(msg)

    with ExitStack() as stack:
        stack.enter_context(_locked(directory))
        layout = find_layout(directory)
        for folder in set(layout.folders.values()) - {directory}:
            stack.enter_context(_locked(folder))

        repairs = [
            FolderRepair(path, shard, progress)
            for shard, path in layout.folders.items()
        ]
        for each in repairs:
            stack.callback(each.discard)
            _prepare(each)
            if each.has_foreign_keys and each.folder / IDENTITY_FILE in layout.rewrites:
                msg = (
                    f"{each.folder} has no valid {IDENTITY_FILE}, and keys of other"
                    " shards; put that file or the right folder back"
                )
                raise StoreError(msg)
        yield Repair(directory, repairs, layout.rewrites)


def _prepare(repair: FolderRepair) -> None:
    try:
        repair.prepare()
    except PermissionError as error:
        raise unusable(repair.folder, error) from None
    except WriteFailed as failure:
        msg = f"{failure}; free some space and try again"
        raise StoreError(msg) from None
    except LaterRelease as later:
        # Name the folder. The error may name the scratch copy, which is about to be
        # deleted.
        raise LaterRelease(str(repair.folder), later.unknown) from later
    except UnknownChange as unknown:
        raise LaterRelease(str(repair.folder), str(unknown)) from unknown
    except (UnknownTag, struct.error) as error:
        raise LaterRelease(str(repair.folder), describe_unknown(error)) from error
    except (Corrupt, Undecodable, *MISFITS) as error:
        msg = (
            f"{repair.folder} has records with right checksums that contradict each"
            f" other ({error.__cause__ or error!r}); restore a backup, and report this"
            " as a bug"
        )
        raise StoreError(msg) from error


@contextmanager
def _locked(folder: Path) -> Iterator[None]:
    """Hold the server's lock, and leave its file as it was."""
    path = folder / "lock"
    before = path.read_bytes() if path.exists() else None

    try:
        lock = Lock(folder, Disk())
    except Locked:
        pid = lock_holder(folder) or "unknown"
        msg = f"{folder} is in use by process {pid}; stop it first"
        raise Locked(msg) from None
    except StoreError as error:
        why = str(error).partition("; ")[0]
        msg = f"{why}; run as the server's user or as root, or repair a copy"
        raise StoreError(msg) from None

    try:
        if before is None:
            with suppress(PermissionError):
                files.take_owner(path, folder)
        yield
    finally:
        with suppress(OSError):
            path.write_bytes(before or b"")
        lock.release()
