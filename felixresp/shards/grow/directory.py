"""Grow a data directory whose node is stopped.

Each new shard gets a folder with the records of its keys. The split takes effect when
the map is replaced: until then the new folders are ignored, and the next run replaces
them. An old shard drops the keys that it gave away when it opens.
"""

from __future__ import annotations

import shutil
from collections.abc import Collection, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final

from felixresp.config import Settings
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.server.failover.stored_rows import copy_users
from felixresp.shard_map import Shard, ShardMap, even_shards, key_slot
from felixresp.shards.grow.refusals import check_growth
from felixresp.storage.base import StoreError
from felixresp.storage.checkpoint.image import Reader, Rows
from felixresp.storage.checkpoint.missing_payloads import describe_missing
from felixresp.storage.filling import fill_store
from felixresp.storage.formats.records import stream_key
from felixresp.storage.local.damage.file_errors import using
from felixresp.storage.local.disk import Disk, Lock
from felixresp.storage.local.lmdb_file import database_path
from felixresp.storage.local.shards.shard_file import (
    NEW_FOLDER,
    SPLIT,
    MapFile,
    ShardFile,
    check_unmapped,
    finish_map_change,
    has_map,
    new_store_id,
    read_map,
    shard_directory,
    shard_folder,
    write_barrier,
    write_map,
)
from felixresp.storage.local.shards.shard_identity import IDENTITY_FILE, write_identity
from felixresp.storage.local.store import JournalStore
from felixresp.storage.local.stored_users import STORED_USERS_FILE
from felixresp.system.paths import exists, is_folder
from felixresp.system.private_files import make_private_folder, private_file_mode
from felixresp.system.transfer_report import TransferReport

_JOURNAL: Final = ("journal-[0-9]*[0-9]", "filling-[0-9]*[0-9]", "reached")
# These tables belong to no key, so every new shard gets all of them. When it opens, a
# shard drops the unconfirmed pops of other shards' keys.
_SHARED_PARTS: Final = ("scripts", "transit")


async def grow(
    directory: Path, count: int, report: TransferReport, *, force: bool
) -> None:
    """Split the directory's shards until there are ``count``. Raises StoreError,
    OSError."""
    with using(directory):
        is_used = has_map(directory) or exists(database_path(directory))
    if not is_used:
        msg = f"{directory} has no data; start a server there with --shards {count}"
        raise StoreError(msg)

    reports = await ShardFile(directory).read_reports()
    with ExitStack() as held:
        if sharded := has_map(directory):  # Otherwise the store locks the directory.
            held.callback(Lock(directory, Disk()).release)
        else:
            check_unmapped(directory)
        found = finish_map_change(directory) if sharded else read_map(directory)
        old, shards = found.shards, even_shards(count)
        check_growth(old, reports, count, force=force)

        if len(old) < count:
            new, old_map = shards[len(old) if sharded else 0 :], ShardMap(old)
            for parent in old:
                dests = [s for s in new if old_map.shard_at(s.first_slot) == parent]
                report.begin_step(f"loading shard {parent.id}")
                with ExitStack() as reading:
                    store, keys = _open(shard_directory(directory, parent.id))
                    # Without shards, the store holds the directory's lock, so it stays
                    # open until the map is written.
                    (reading if sharded else held).callback(store.close)
                    _copy_keys(store, keys, directory, dests, report)

            # Write the map only when all new folders are complete. After a crash in the
            # other order, the old shards would drop keys that no new shard has.
            grown = MapFile(shards, found.store or new_store_id(), SPLIT)
            for dest in new:
                write_identity(shard_folder(directory, dest.id), grown.identity(dest))
            write_map(directory, grown)
            finish_map_change(directory)

    if has_map(directory):
        _clean_up(directory, shards)


def _open(folder: Path) -> tuple[JournalStore, Keyspace]:
    settings = Settings(dir=str(folder))
    store, keys = JournalStore(folder, settings), Keyspace(settings)
    store.open(keys)
    if store.journal_bytes:  # No checkpoint fitted, so the records lack changes.
        store.discard()
        msg = f"cannot write in {folder}; free some space and try again"
        raise StoreError(msg)
    return store, keys


def _copy_keys(
    source: JournalStore,
    keys: Keyspace,
    directory: Path,
    dests: Sequence[Shard],
    report: TransferReport,
) -> None:
    values = [value for database in keys.databases for value in database.values()]
    slots = [(key_slot(v.db, v.key), stream_key(v.number)) for v in values]

    for dest in dests:
        report.begin_step(f"copying to shard {dest.id}")
        own = {at for slot, at in slots if dest.first_slot <= slot <= dest.last_slot}
        store, empty = _open(_new_folder(directory, dest.id))
        with closing(store), source.image.reader() as records:
            empty.ledger.know_number(keys.ledger.next_number - 1)
            own_records = _filtered(records, own)
            missing = fill_store(store, empty.ledger.settings, own_records, report)
            copy_users(source, store)

        if missing:
            report.say(describe_missing(f"shard {dest.id}", missing))
        report.say(
            f"copied {len(own)} keys of the slots {dest.first_slot}-{dest.last_slot} to"
            f" shard {dest.id}"
        )


def _filtered(records: Reader, values: Collection[bytes]) -> Reader:
    """The records under these values' numbers, and those that all shards need."""

    def fetch(part: str, prefix: bytes) -> Rows:
        rows = records.fetch(part, prefix)
        return (row for row in rows if part in _SHARED_PARTS or row[0][:8] in values)

    return Reader(fetch, records.place)


def _new_folder(directory: Path, shard: int) -> Path:
    folder = shard_folder(directory, shard)
    marker = folder / NEW_FOLDER
    make_private_folder(folder)
    names = {path.name for path in folder.iterdir()} - {"lost+found"}
    if names and NEW_FOLDER not in names:
        msg = f"{folder} has data that is not in the map; move it away"
        raise StoreError(msg)

    # Make the marker durable before any data. Otherwise, after a crash, the next run
    # would refuse the folder as unknown data.
    marker.touch(private_file_mode(folder))
    for path in (folder, directory):
        Disk().sync_directory(path)

    (folder / IDENTITY_FILE).unlink(missing_ok=True)
    _remove_data(folder)
    return folder


def _clean_up(directory: Path, shards: Sequence[Shard]) -> None:
    """Finish what follows a new map, also after a run that was killed."""
    markers = [shard_folder(directory, shard.id) / NEW_FOLDER for shard in shards]
    # Shard 0 is new only at the first split, when the directory itself had the data.
    # Remove that data before the markers, or a crash in between would leave it there.
    if exists(markers[0]):
        _remove_data(directory)
        write_barrier(directory)
    for marker in markers:
        marker.unlink(missing_ok=True)


def _remove_data(folder: Path) -> None:
    if is_folder(database := database_path(folder).parent):
        shutil.rmtree(database)
    for pattern in (*_JOURNAL, STORED_USERS_FILE):
        for path in folder.glob(pattern):
            path.unlink()
