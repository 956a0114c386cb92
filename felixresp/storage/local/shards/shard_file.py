"""The shard map of a data directory.

Without a map file there is one shard, and its data is the directory's own. Otherwise
shard K lies in ``shard-K``, and a plain file takes the place of LMDB's folder, so that
a server that knows no shards refuses the directory.

The map and each folder's identity must agree. They cannot be written at once, so the
map first says which change is pending, and whoever comes next can finish it.
"""

from __future__ import annotations

import asyncio
import json
import os
import secrets
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from felixresp.shard_map import Process, Shard, even_shards
from felixresp.slots import SLOT_COUNT
from felixresp.storage.base import Corrupt, Misplaced
from felixresp.storage.formats.frames import refuse_unknown, segment_numbers
from felixresp.storage.local.damage import advice
from felixresp.storage.local.damage.file_errors import unusable, using
from felixresp.storage.local.disk import Disk, Lock, lock_holder, write_durably
from felixresp.storage.local.lmdb_file import database_path
from felixresp.storage.local.permissions import make_store_private
from felixresp.storage.local.restore_marker import refuse_unfinished
from felixresp.storage.local.shards.shard_contents import check_contents, opened
from felixresp.storage.local.shards.shard_identity import (
    START_EMPTY,
    Identity,
    has_data,
    read_identity,
    require_data,
    require_identity,
    write_identity,
)
from felixresp.storage.survey import Homes, Machine, Report, Running, Survey
from felixresp.system.paths import exists, is_folder
from felixresp.system.private_files import open_private

MAP_FILE: Final = advice.MAP_FILE
NEW_FOLDER: Final = "unfinished"  # A file that marks a folder as not in the map yet.
# Pending changes: the folders are new, are those of release 0.3.0, or have been split.
CREATE, ADOPT, SPLIT = "create", "adopt", "split"
_REPORTS_FILE: Final = "shard-reports.json"
_FORMAT: Final = 1
_FOLDER: Final = advice.SHARD_FOLDER
_BARRIER: Final = "This directory has several shards: start felixresp with --shards.\n"


class MapFile(NamedTuple):
    shards: Sequence[Shard]
    store: str = ""  # A random ID. Release 0.3.0 wrote none.
    pending: str = ""

    def identity(self, shard: Shard) -> Identity:
        return Identity(self.store, *shard[:3], self.pending in (ADOPT, SPLIT))


def new_store_id() -> str:
    return secrets.token_hex(16)


def shard_directory(directory: Path, shard: int) -> Path:
    return shard_folder(directory, shard) if has_map(directory) else directory


def shard_folder(directory: Path, shard: int) -> Path:
    return directory / f"shard-{shard}"


def has_map(directory: Path) -> bool:
    """Raises StoreError."""
    try:
        return exists(directory / MAP_FILE, follow_symlinks=False)
    except OSError as error:
        # Name the directory and not the map, which only a store with shards has.
        error.filename = None
        raise unusable(directory, error) from None


def read_shards(directory: Path) -> list[Shard]:
    """Return the shards of the map. Raises StoreError."""
    return list(read_map(directory).shards)


def read_map(directory: Path) -> MapFile:
    """Read and check the map; without a file there is one shard. Raises StoreError."""
    if not has_map(directory):
        return MapFile(even_shards(1))

    path = directory / MAP_FILE
    try:
        found = json.loads(path.read_bytes())
        refuse_unknown(found["format"], _FORMAT, str(path))
        shards = [Shard(*map(int, row)) for row in found["shards"]]  # type: ignore[arg-type]
    except PermissionError as error:
        raise unusable(directory, error) from None
    except (OSError, ValueError, LookupError, TypeError) as error:
        msg = f"cannot read {path}: {error}; put the file back or restore a backup"
        raise Corrupt(advice.with_repair(msg, directory)) from None

    if not _gives_each_slot_one_shard(shards):
        msg = f"{path} does not give each slot one shard; put the file back"
        raise Corrupt(advice.with_repair(msg, directory))
    return MapFile(shards, str(found.get("store", "")), str(found.get("pending", "")))


def _gives_each_slot_one_shard(shards: Sequence[Shard]) -> bool:
    """Whether the shards' ranges tile all slots, and their IDs count up from 0."""
    ranges = sorted((shard.first_slot, shard.last_slot + 1) for shard in shards)
    starts, ends = [first for first, _ in ranges], [end for _, end in ranges]
    ids = sorted(shard.id for shard in shards)
    return [*starts, SLOT_COUNT] == [0, *ends] and ids == list(range(len(shards)))


def write_map(directory: Path, new: MapFile) -> None:
    """Replace the map durably. Raises OSError."""
    write_durably(directory / MAP_FILE, encode_map(new))


def encode_map(new: MapFile) -> str:
    rows = [shard[:3] for shard in new.shards]
    return json.dumps({"format": _FORMAT, **new._asdict(), "shards": rows}) + "\n"


def write_barrier(directory: Path) -> None:
    """Put a plain file in place of LMDB's folder, so that a server that knows no
    shards refuses the directory."""
    write_durably(database_path(directory).parent, _BARRIER)


def check_unmapped(directory: Path) -> None:
    """Raise Misplaced if a directory without a map is only a part of a store."""
    path = Path(os.path.realpath(directory))
    is_mapped = _FOLDER.fullmatch(path.name) and has_map(path.parent)
    if is_mapped or read_identity(directory):
        msg = (
            f"{directory} is the folder of one shard; name the directory that has"
            f" {MAP_FILE}, and start a server there with --shards"
        )
        raise Misplaced(msg)

    barrier = database_path(directory).parent
    with using(directory):
        is_barred = barrier.is_file() and barrier.read_bytes() == _BARRIER.encode()
        if is_barred or (not has_own_data(directory) and used_folders(directory)):
            msg = f"{directory / MAP_FILE} is missing; put the file back"
            raise Misplaced(advice.with_repair(msg, directory))


def check_folder(directory: Path, found: MapFile, shard: Shard) -> None:
    """Raise Misplaced unless the shard's folder has its data."""
    folder = shard_folder(directory, shard.id)
    with using(directory):
        if _wants_empty_store(folder):
            # Write the identity first. After a crash, the next start would refuse a
            # store without one.
            write_identity(folder, found.identity(shard))
            _create_empty_store(folder)
            (folder / START_EMPTY).unlink()
        require_identity(folder, found.identity(shard), directory / MAP_FILE)


def finish_map_change(directory: Path) -> MapFile:
    """Finish a pending change, and check all folders against the map. The caller has
    locked the directory. Raises StoreError, OSError."""
    found = read_map(directory)
    refuse_unmapped_folders(directory, found)
    if found.pending == SPLIT:
        _narrow_identities(directory, found)
    elif found.pending or not found.store:
        found = _write_identities(directory, found)

    for shard in found.shards:
        check_folder(directory, found, shard)
    if found.pending:
        # Clear the pending change last, so that a start after a crash finishes it.
        # Otherwise that start would refuse the folders that are not updated yet.
        write_map(directory, found := found._replace(pending=""))
    return found


def refuse_unmapped_folders(directory: Path, found: MapFile) -> None:
    for id_, folder in sorted(used_folders(directory).items()):
        if id_ >= len(found.shards) and not exists(folder / NEW_FOLDER):
            msg = (
                f"{folder} has data that is not in the map; put the current"
                f" {directory / MAP_FILE} back, or move the folder away"
            )
            raise Misplaced(msg)


def _narrow_identities(directory: Path, found: MapFile) -> None:
    """After a split, give each split shard's identity its smaller range of slots."""
    for shard in found.shards:
        folder, new = shard_folder(directory, shard.id), found.identity(shard)
        old = read_identity(folder)
        if old is not None and old[:3] == new[:3] and old.last_slot > new.last_slot:
            write_identity(folder, new)


def _write_identities(directory: Path, found: MapFile) -> MapFile:
    """Give each folder its identity, once all are known to be in their places."""
    folders = {shard: shard_folder(directory, shard.id) for shard in found.shards}
    # ``shards grow`` of release 0.3.0 removes the store's ID from the map, and leaves
    # the identities with their old, wider slots. Take the ID from shard 0 then.
    store, first = found.store, read_identity(shard_folder(directory, 0))
    if not store and first and first.last_slot > min(folders).last_slot:
        store = first.store

    for shard, folder in folders.items():
        if old := read_identity(folder):
            wide = shard._replace(last_slot=max(shard.last_slot, old.last_slot))
            check_folder(directory, found._replace(store=store), wide)
        elif found.pending != CREATE:
            if _wants_empty_store(folder):
                _create_empty_store(folder)
            require_data(folder)

    if found.pending == CREATE:
        write_barrier(directory)
    check_contents(folders, _read_reports(directory))

    # Store the ID in the map before any identity has it. Otherwise a start after a
    # crash would find no ID in the map, and refuse those folders as another store's.
    if not found.store:
        found = MapFile(found.shards, store or new_store_id(), ADOPT)
        write_map(directory, found)
    for shard, folder in folders.items():
        write_identity(folder, found.identity(shard))
        (folder / START_EMPTY).unlink(missing_ok=True)
    return found


def _wants_empty_store(folder: Path) -> bool:
    """Whether the operator asks for an empty store, and there is no other."""
    return exists(folder / START_EMPTY) and not has_data(folder)


def _create_empty_store(folder: Path) -> None:
    with opened(folder):
        pass


def used_folders(directory: Path) -> dict[int, Path]:
    """Return the folders of shards that have data, by ID. Raises StoreError."""
    with using(directory):
        paths = list(directory.iterdir()) if is_folder(directory) else []
    named = ((_FOLDER.fullmatch(path.name), path) for path in paths)
    return {int(name[1]): path for name, path in named if name and has_data(path)}


def has_own_data(directory: Path) -> bool:
    """Whether the directory itself has a store's files. Raises StoreError."""
    with using(directory):
        return is_folder(directory) and (
            is_folder(database_path(directory).parent)
            or bool(segment_numbers(directory))
        )


def _read_reports(directory: Path) -> Mapping[int, Report]:
    with suppress(OSError, ValueError, TypeError, AttributeError):
        found = json.loads((directory / _REPORTS_FILE).read_bytes())
        return {int(id_): Report(*row) for id_, row in found.items()}
    return {}


class ShardFile:
    """Implements storage.survey.StoredMap. There is one node, and no standby."""

    def __init__(self, directory: Path) -> None:
        self.place = str(directory)
        self.secret = secrets.token_hex(16)
        self._directory = directory
        self._lock: Lock | None = None
        self._shards: Sequence[Shard] = ()
        self._here: Machine | None = None

    async def create(self, count: int, *, is_target: bool = False) -> None:
        directory = self._directory
        self._lock = Lock(directory, Disk())
        make_store_private(directory)
        if not is_target:
            refuse_unfinished(directory)

        with using(directory):
            if not has_map(directory):
                check_unmapped(directory)
                if count == 1 or has_own_data(directory):
                    self.close()  # The only shard locks the directory itself.
                    return
                new = MapFile(even_shards(count), new_store_id(), CREATE)
                write_map(directory, new)
            # Run on a thread: this may load all data, and the event loop must keep
            # notifying systemd's watchdog.
            await asyncio.to_thread(finish_map_change, directory)

    async def renew(self, host: str, port: int, *, alive: bool) -> Machine:  # noqa: ARG002
        self._here = Machine("", port)
        return self._here

    async def save_homes(self, old: Homes, new: Homes) -> None:
        """The only node runs all shards."""

    async def report_unreachable(self, here: Machine, peers: Sequence[Machine]) -> None:
        """There are no other nodes."""

    async def survey(self) -> Survey:
        shards = self._shards = self._shards or read_shards(self._directory)
        if self._here is None:
            primaries = {shard.id: self._primaries(shard.id) for shard in shards}
            return Survey(shards, primaries, {}, (), ())

        running = {
            id_: [
                Running(Process(f"{id_:040}", "", self._here.port + id_), True, False)
            ]
            for id_, *_ in shards
        }
        return Survey(shards, running, {self._here: True}, (), ())

    def _primaries(self, shard: int) -> list[Running]:
        """Return the process that has locked the shard, if any, with its pid as its ID.
        Used by tools, which run no shards themselves."""
        pid = lock_holder(shard_directory(self._directory, shard))
        return [Running(Process(str(pid), "", 0), True, False)] if pid else []

    async def save_reports(self, reports: Mapping[int, Report]) -> None:
        """Save the reports, without an fsync. On a full disk they are skipped."""
        old = await self.read_reports()
        merged = dict(old)
        for id_, report in reports.items():
            last_s = old[id_].cross_slot_s if id_ in old else 0
            merged[id_] = report._replace(cross_slot_s=report.cross_slot_s or last_s)
        if merged != old:
            new = self._directory / f"{_REPORTS_FILE}.new"
            with suppress(OSError):
                with open(new, "w", opener=open_private) as file:
                    json.dump(merged, file)
                new.replace(self._directory / _REPORTS_FILE)

    async def read_reports(self) -> Mapping[int, Report]:
        return _read_reports(self._directory)

    def close(self) -> None:
        if self._lock is not None:
            self._lock.release()
