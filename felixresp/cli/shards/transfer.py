"""``restore`` and ``move`` for several shards: one after the other, into a new map."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path

from felixresp.cli.offline_store import (
    fill,
    open_store,
    settings_for,
)
from felixresp.cli.restored_users import RestoredUsers
from felixresp.cli.target import Target
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.server.failover.stored_rows import copy_users
from felixresp.shard_map import Shard, key_slot
from felixresp.storage.base import Sharded, StoreError
from felixresp.storage.checkpoint.backup_file import BackupFile, check_head
from felixresp.storage.checkpoint.backup_folder import read_index
from felixresp.storage.filling import checkpoint
from felixresp.storage.local.shards.shard_file import shard_directory
from felixresp.storage.local.shards.shard_identity import set_narrowed
from felixresp.storage.stores import is_url, open_map
from felixresp.storage.survey import StoredMap
from felixresp.system.transfer_report import TransferReport


async def restore(
    folder: Path, location: str, store_allow: str, report: TransferReport
) -> tuple[str, RestoredUsers]:
    """Restore a folder's files, one for each shard. Return where the data is now, and
    the users."""
    files = read_index(folder)
    for path in files:
        check_head(path)

    async with _filling(location, store_allow, len(files), report) as (target, shards):
        report.begin_step("checking the backup")
        backups = [BackupFile(path, report.add_bytes) for path in files]
        users = RestoredUsers(backups)

        for shard, backup in zip(shards, backups, strict=True):
            report.begin_step(f"restoring shard {shard.id}")
            store, keys = target.open_empty(shard)
            with closing(store):
                fill(store, keys, backup.reader(), backup.next_number, report)

            store, keys = target.open(shard)
            with closing(store):
                if _count_own(keys, shard) < sum(map(len, keys.databases)):
                    msg = (
                        f"the file of shard {shard.id} in {folder} has keys of other"
                        f" shards; give each file its own name back, and run this again"
                    )
                    raise StoreError(msg)
                users.write(store, shard.id)
    return target.place, users


async def move(
    source: str, location: str, store_allow: str, report: TransferReport
) -> tuple[int, str, str, set[bytes]]:
    """Copy each shard of a stopped store. Return the number of keys, both places, and
    the settings that are not moved."""
    count = 0
    settings: set[bytes] = set()

    with closing(open_map(settings_for(source, store_allow))) as old_map:
        # This leaves an existing map as it is, and locks a data directory.
        await old_map.create(1)
        olds = await stopped_shards(old_map)
        async with _filling(location, store_allow, len(olds), report) as (target, news):
            for old_shard, new_shard in zip(olds, news, strict=True):
                count += _move_shard(
                    (source, old_shard), (target, new_shard), store_allow, settings
                )

            if await stopped_shards(old_map) != olds:
                msg = f"{old_map.place} has grown meanwhile"
                raise StoreError(msg)
    return count, old_map.place, target.place, settings


def _move_shard(
    source: tuple[str, Shard],
    into: tuple[Target, Shard],
    store_allow: str,
    settings: set[bytes],
) -> int:
    (location, shard), (target, new_shard) = source, into
    target.report.begin_step(f"moving shard {shard.id}")
    old, old_keys = open_store(location, store_allow, shard)
    with closing(old):
        checkpoint(old)
        new, new_keys = target.open_empty(new_shard)
        with closing(new), old.image.reader() as records:
            fill(new, new_keys, records, old_keys.ledger.next_number, target.report)
            settings.update(copy_users(old, new))

    # After a split, the source shard may still hold the other half's keys. Mark the
    # copy as narrowed, so that its server drops them.
    if not is_url(target.location):
        try:
            set_narrowed(
                shard_directory(Path(target.location), shard.id), narrowed=True
            )
        except OSError as error:
            msg = f"cannot write in {target.location}: {error.strerror}"
            raise StoreError(msg) from None
    return _count_own(old_keys, shard)


def _count_own(keys: Keyspace, shard: Shard) -> int:
    """Count the keys whose slots belong to the shard."""
    return sum(
        shard.first_slot <= key_slot(value.db, value.key) <= shard.last_slot
        for database in keys.databases
        for value in database.values()
    )


@asynccontextmanager
async def _filling(
    location: str, store_allow: str, count: int, report: TransferReport
) -> AsyncIterator[tuple[Target, Sequence[Shard]]]:
    """Yield the target and its shards. No node starts there unless the block succeeds:
    it would serve a part of the data."""
    with (
        closing(Target(location, store_allow, report)) as target,
        closing(open_map(settings_for(location, store_allow))) as stored,
    ):
        # Check the target as one store first: if it has unsharded data, it must be
        # refused before it gets a shard map.
        if is_url(location):
            with suppress(Sharded), closing(target.open_empty(None)[0]):
                target.begin()

        await stored.create(count, is_target=True)
        shards = await stopped_shards(stored)
        if len(shards) != count:
            msg = (
                f"{stored.place} was used with another number of shards than {count}:"
                " name a new store"
            )
            raise StoreError(msg)

        for shard in shards:
            target.open_empty(shard)[0].close()

        target.begin()
        yield target, shards
        target.finish()


async def stopped_shards(stored: StoredMap) -> list[Shard]:
    """Return the shards, sorted by ID. Raises StoreError if a node is running."""
    survey = await stored.survey()
    for (host, port), alive in survey.machines.items():
        if alive:
            msg = f"the node at {host}:{port} serves {stored.place}: stop all nodes"
            raise StoreError(msg)
    return sorted(survey.shards)
