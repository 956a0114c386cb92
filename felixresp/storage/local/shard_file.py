"""The shard map of a data directory.

Without a map file there is one shard, and its data is the directory's own. Otherwise
shard K lies in ``shard-K``, and a plain file takes the place of LMDB's folder, so that
earlier releases refuse the directory.
"""

from __future__ import annotations

import json
import os
import secrets
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from felixresp.engine.slots import SLOT_COUNT
from felixresp.shard_map import Process, Shard, even_shards
from felixresp.storage.base import Corrupt, StoreError, Unfinished
from felixresp.storage.formats.frames import refuse_unknown, segment_numbers
from felixresp.storage.local.disk import Disk, Lock, lock_holder
from felixresp.storage.local.lmdb_file import database_path
from felixresp.storage.survey import Machine, Report, Running, Survey

MAP_FILE: Final = "shards.json"
_REPORTS_FILE: Final = "shard-reports.json"
_UNFINISHED: Final = "shards-unfinished"
_FORMAT: Final = 1
_BARRIER: Final = b"This directory has several shards: start felixresp with --shards.\n"


def shard_directory(directory: Path, shard: int) -> Path:
    return shard_folder(directory, shard) if has_map(directory) else directory


def shard_folder(directory: Path, shard: int) -> Path:
    return directory / f"shard-{shard}"


def has_map(directory: Path) -> bool:
    return os.path.lexists(directory / MAP_FILE)


def read_shards(directory: Path) -> list[Shard]:
    """Raises StoreError."""
    if not has_map(directory):
        return even_shards(1)
    path = directory / MAP_FILE
    try:
        found = json.loads(path.read_bytes())
        refuse_unknown(found["format"], _FORMAT, str(path))
        shards = [Shard(*map(int, row)) for row in found["shards"]]  # type: ignore[arg-type]
    except (OSError, ValueError, LookupError, TypeError) as error:
        msg = f"cannot read {path}: {error}; put the file back or restore a backup"
        raise Corrupt(msg) from None
    ranges = sorted((shard.first_slot, shard.last_slot + 1) for shard in shards)
    starts, ends = [first for first, _ in ranges], [end for _, end in ranges]
    ids = sorted(shard.id for shard in shards)
    if [*starts, SLOT_COUNT] != [0, *ends] or ids != list(range(len(shards))):
        msg = f"{path} does not give each slot one shard; put the file back"
        raise Corrupt(msg)
    return shards


def write_shards(directory: Path, shards: Sequence[Shard]) -> None:
    """Give a map to a directory that has no data of its own. Raises OSError."""
    write_barrier(directory)
    write_map(directory, shards)


def write_map(directory: Path, shards: Sequence[Shard]) -> None:
    """Replace the map durably. Raises OSError."""
    rows = [(shard.id, shard.first_slot, shard.last_slot) for shard in shards]
    text = json.dumps({"format": _FORMAT, "shards": rows})
    _replace(directory / MAP_FILE, text.encode() + b"\n")


def write_barrier(directory: Path) -> None:
    _replace(database_path(directory).parent, _BARRIER)


def _replace(path: Path, data: bytes) -> None:
    new = path.with_name(path.name + ".new")
    with new.open("wb") as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
    new.replace(path)
    Disk().sync_directory(path.parent)


class ShardFile:
    """Implements storage.survey.StoredMap. There is one node, and no standby."""

    def __init__(self, directory: Path) -> None:
        self.place = str(directory)
        self.secret = secrets.token_hex(16)
        self._directory = directory
        self._lock: Lock | None = None
        self._shards: Sequence[Shard] = ()
        self._here: Machine | None = None

    async def create(self, count: int) -> None:
        directory = self._directory
        self._lock = Lock(directory, Disk())
        if (directory / _UNFINISHED).exists():
            raise Unfinished(self.place, "empty the directory")
        if not has_map(directory):
            if any(directory.glob("shard-*/*")) and not self._has_own_data():
                msg = f"{directory / MAP_FILE} is missing; put the file back"
                raise Corrupt(msg)
            if count == 1 or self._has_own_data():
                self.close()  # The only shard locks the directory itself.
                return
            try:
                for id_ in range(count):
                    (directory / f"shard-{id_}").mkdir(exist_ok=True)
                write_shards(directory, even_shards(count))
            except OSError as error:
                msg = f"cannot write in {directory}: {error.strerror}"
                raise StoreError(msg) from None
        for shard in read_shards(directory):
            if not (folder := shard_directory(directory, shard.id)).is_dir():
                msg = f"{folder} is missing; put it back or restore a backup"
                raise Corrupt(msg)

    async def mark_unfinished(self, *, unfinished: bool) -> None:
        if unfinished:
            (self._directory / _UNFINISHED).touch()
        else:
            (self._directory / _UNFINISHED).unlink()
        Disk().sync_directory(self._directory)

    def _has_own_data(self) -> bool:
        directory = self._directory
        return database_path(directory).parent.is_dir() or bool(
            segment_numbers(directory)
        )

    async def renew(self, host: str, port: int, *, alive: bool) -> Machine:  # noqa: ARG002
        self._here = Machine("", port)
        return self._here

    async def survey(self) -> Survey:
        shards = self._shards = self._shards or read_shards(self._directory)
        if self._here is None:
            owners = {shard.id: self._owners(shard.id) for shard in shards}
            return Survey(shards, owners, {}, (), ())
        running = {
            id_: [
                Running(Process(f"{id_:040}", "", self._here.port + id_), True, False)
            ]
            for id_, *_ in shards
        }
        return Survey(shards, running, {self._here: True}, (), ())

    def _owners(self, shard: int) -> list[Running]:
        """For a tool: the process that has locked the shard, by its ID."""
        pid = lock_holder(shard_directory(self._directory, shard))
        return [Running(Process(str(pid), "", 0), True, False)] if pid else []

    async def save_reports(self, reports: Mapping[int, Report]) -> None:
        """Not durable, and skipped on a full disk."""
        old = await self.read_reports()
        merged = dict(old)
        for id_, report in reports.items():
            last_s = old[id_].cross_slot_s if id_ in old else 0
            merged[id_] = report._replace(cross_slot_s=report.cross_slot_s or last_s)
        if merged != old:
            new = self._directory / f"{_REPORTS_FILE}.new"
            with suppress(OSError):
                new.write_text(json.dumps(merged))
                new.replace(self._directory / _REPORTS_FILE)

    async def read_reports(self) -> Mapping[int, Report]:
        with suppress(OSError, ValueError, TypeError, AttributeError):
            found = json.loads((self._directory / _REPORTS_FILE).read_bytes())
            return {int(id_): Report(*row) for id_, row in found.items()}
        return {}

    def close(self) -> None:
        if self._lock is not None:
            self._lock.release()
