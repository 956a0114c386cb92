"""Tell by their keys whether shard folders without an identity file are in place.

Release 0.3.0 wrote no identity files. In that release a shard has keys of other slots
only between a split and its next start, and the new shard has each of those keys too.
"""

from __future__ import annotations

import gc
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from felixresp.config import Settings
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.shard_map import Shard, ShardMap, even_shards, key_slot
from felixresp.storage.base import Misplaced
from felixresp.storage.local.store import JournalStore
from felixresp.storage.survey import Report


@contextmanager
def opened(folder: Path) -> Iterator[Keyspace]:
    """Load a store, or create it. Raises StoreError."""
    settings = Settings(dir=str(folder))
    store, keyspace = JournalStore(folder, settings), Keyspace(settings)
    clean = store.open(keyspace).clean
    try:
        yield keyspace
    finally:
        # After a crash, do not mark the store as cleanly stopped: the server must still
        # learn of the crash, which decides what becomes of the claims.
        (store.close if clean else store.discard)()


def check_contents(
    folders: Mapping[Shard, Path], reports: Mapping[int, Report]
) -> None:
    """Raise Misplaced unless each shard can drop the keys of other slots safely."""
    shard_map = ShardMap(list(folders))
    # By shard: keys of its slots that lie in another folder, and that folder.
    copies: dict[int, dict[tuple[int, bytes], Path]] = {s.id: {} for s in folders}

    for shard, folder in sorted(folders.items()):
        # The shard may have keys of the slots that it had when it was created, unless
        # it has reported that it dropped those of other shards.
        report, widest = reports.get(shard.id), even_shards(shard.id + 1)[shard.id]
        if report and report.pruned == shard.last_slot - shard.first_slot + 1:
            widest = shard

        with opened(folder) as keyspace:
            # Keys of this shard that lie in earlier folders must be here too.
            for (db, key), other in copies.pop(shard.id).items():
                if key not in keyspace.databases[db]:
                    raise _misplaced(other, shard.id)

            for db, key in _keys(keyspace):
                slot = key_slot(db, key)
                owner = shard_map.slot_ids[slot]
                if owner == shard.id:
                    continue
                if owner not in copies or not (
                    widest.first_slot <= slot <= widest.last_slot
                ):
                    raise _misplaced(folder, owner)
                copies[owner][db, key] = folder

        del keyspace
        # Free each keyspace, which has cycles, before the next is loaded: together they
        # may not fit in memory.
        gc.collect()


def _keys(keyspace: Keyspace) -> Iterator[tuple[int, bytes]]:
    return ((db, key) for db, keys in enumerate(keyspace.databases) for key in keys)


def _misplaced(folder: Path, owner: int) -> Misplaced:
    return Misplaced(
        f"{folder} has keys of shard {owner}, so it is another shard's folder or a copy"
        " from before a split; put each shard's current folder in its place"
    )
