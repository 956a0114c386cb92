"""``restore`` and ``move`` for several shards: one after the other, into a new map."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path

from felixresp.cli.offline_store import (
    fill,
    open_store,
    require_empty,
    settings_for,
)
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.shard_map import Shard, key_slot
from felixresp.storage.base import Sharded, StoreError
from felixresp.storage.checkpoint.backup_file import BackupFile
from felixresp.storage.checkpoint.backup_folder import read_index
from felixresp.storage.filling import checkpoint
from felixresp.storage.local.shards.shard_file import shard_directory
from felixresp.storage.local.shards.shard_identity import set_narrowed
from felixresp.storage.shared import SharedStore
from felixresp.storage.stores import is_url, open_map
from felixresp.storage.survey import StoredMap


async def restore(folder: Path, target: str, store_allow: str) -> str:
    """Returns where the data is now."""
    backups = [BackupFile(path) for path in read_index(folder)]
    async with _filling(target, store_allow, len(backups)) as (place, shards):
        for shard, backup in zip(shards, backups, strict=True):
            store, keys = open_store(target, store_allow, shard)
            with closing(store):
                fill(store, keys, backup.reader(), backup.next_number)
            store, keys = open_store(target, store_allow, shard)
            with closing(store):
                if _count_own(keys, shard) < sum(map(len, keys.databases)):
                    msg = (
                        f"the file of shard {shard.id} in {folder} has keys of other"
                        f" shards; give each file its own name back, and restore to a"
                        " new store"
                    )
                    raise StoreError(msg)
    return place


async def move(
    source: str, target: str, store_allow: str
) -> tuple[int, str, str, set[bytes]]:
    """Returns the number of keys, both places, and the settings that are not moved."""
    count = 0
    settings: set[bytes] = set()
    with closing(open_map(settings_for(source, store_allow))) as old_map:
        await old_map.create(1)  # Keeps the map, and locks a directory.
        olds = await _stopped_shards(old_map)
        async with _filling(target, store_allow, len(olds)) as (place, news):
            for old_shard, new_shard in zip(olds, news, strict=True):
                count += _move_shard(
                    (source, old_shard), (target, new_shard), store_allow, settings
                )
            if await _stopped_shards(old_map) != olds:
                msg = f"{old_map.place} has grown meanwhile"
                raise StoreError(msg)
    return count, old_map.place, place, settings


def _move_shard(
    source: tuple[str, Shard],
    target: tuple[str, Shard],
    store_allow: str,
    settings: set[bytes],
) -> int:
    location, shard = source
    old, old_keys = open_store(location, store_allow, shard)
    with closing(old):
        checkpoint(old)
        new, new_keys = open_store(target[0], store_allow, target[1])
        with closing(new), old.image.reader() as records:
            fill(new, new_keys, records, old_keys.ledger.next_number)
        if isinstance(old, SharedStore):
            settings.update(old.load_settings())
    # After a split it may still have the other half's keys, and drops them later.
    if not is_url(target[0]):
        try:
            set_narrowed(shard_directory(Path(target[0]), shard.id), narrowed=True)
        except OSError as error:
            msg = f"cannot write in {target[0]}: {error.strerror}"
            raise StoreError(msg) from None
    return _count_own(old_keys, shard)


def _count_own(keys: Keyspace, shard: Shard) -> int:
    return sum(
        shard.first_slot <= key_slot(value.db, value.key) <= shard.last_slot
        for database in keys.databases
        for value in database.values()
    )


@asynccontextmanager
async def _filling(
    target: str, store_allow: str, count: int
) -> AsyncIterator[tuple[str, Sequence[Shard]]]:
    """Yield the place and the empty shards of the target. No node starts there unless
    the block succeeds: it would serve a part of the data."""
    if is_url(target):  # Unsharded data must not get a map.
        with suppress(Sharded):
            _require_empty(target, store_allow, None)
    with closing(open_map(settings_for(target, store_allow))) as stored:
        await stored.create(count)
        shards = await _stopped_shards(stored)
        if len(shards) != count:
            msg = (
                f"{stored.place} was used with another number of shards than {count}:"
                " name a new store"
            )
            raise StoreError(msg)
        for shard in shards:
            _require_empty(target, store_allow, shard)
        await stored.mark_unfinished(unfinished=True)
        yield stored.place, shards
        await stored.mark_unfinished(unfinished=False)


def _require_empty(target: str, store_allow: str, shard: Shard | None) -> None:
    store, keys = open_store(target, store_allow, shard)
    with closing(store):
        require_empty(store, keys)


async def _stopped_shards(stored: StoredMap) -> list[Shard]:
    """By ID."""
    survey = await stored.survey()
    for (host, port), alive in survey.machines.items():
        if alive:
            msg = f"the node at {host}:{port} serves {stored.place}: stop all nodes"
            raise StoreError(msg)
    return sorted(survey.shards)
