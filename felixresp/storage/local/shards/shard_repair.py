"""Rebuild ``shards.json`` and the shards' ``identity.json`` from one another.

A file counts as damaged if it is missing, unreadable, or one byte away from what the
others call for. Any other disagreement is a folder in the wrong place, and is refused.
"""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from felixresp.shard_map import Shard, even_shards
from felixresp.storage.base import Corrupt, Misplaced
from felixresp.storage.local.restore_marker import refuse_unfinished
from felixresp.storage.local.shards import shard_file
from felixresp.storage.local.shards.shard_file import MAP_FILE, NEW_FOLDER, MapFile
from felixresp.storage.local.shards.shard_identity import (
    IDENTITY_FILE,
    START_EMPTY,
    Identity,
    encode_identity,
    has_data,
    read_identity,
    require_data,
    require_identity,
)
from felixresp.system.paths import exists


class Layout(NamedTuple):
    folders: dict[Shard, Path]
    rewrites: dict[Path, str]  # The new text of each damaged file.


def find_layout(directory: Path) -> Layout:
    """Return the folders with data, and the files to repair. Raises StoreError."""
    refuse_unfinished(directory)
    used = shard_file.used_folders(directory)
    if not shard_file.has_map(directory) and (
        shard_file.has_own_data(directory) or not used
    ):
        shard_file.check_unmapped(directory)
        return Layout({even_shards(1)[0]: directory}, {})

    identities = {
        id_: own for id_, folder in used.items() if (own := _identity(folder))
    }
    found, rewrites = _repair_map(directory, used, identities)

    folders = {}
    for shard in found.shards:
        folder = shard_file.shard_folder(directory, shard.id)
        if not has_data(folder) and (
            found.pending == shard_file.CREATE or exists(folder / START_EMPTY)
        ):
            continue
        require_data(folder)
        folders[shard] = folder
        rewrites |= _repair_identity(directory, found, shard, identities.get(shard.id))
    return Layout(folders, rewrites)


def _repair_identity(
    directory: Path, found: MapFile, shard: Shard, own: Identity | None
) -> dict[Path, str]:
    """Return the new text of the shard's identity file, by its path, if the file is
    damaged. ``own`` is what the file says now. Raises Misplaced."""
    folder = shard_file.shard_folder(directory, shard.id)
    path = folder / IDENTITY_FILE
    if (found.pending or not found.store) and (own or not exists(path)):
        return {}  # The next start checks the folder, and writes its identity.

    expected = found.identity(shard)
    text = encode_identity(
        expected._replace(narrowed=own.narrowed) if own else expected
    )
    if own is None or _is_one_byte_off(path, text):
        return {path: text}

    require_identity(folder, expected, directory / MAP_FILE)
    return {}


def _repair_map(
    directory: Path, used: dict[int, Path], identities: dict[int, Identity]
) -> tuple[MapFile, dict[Path, str]]:
    """Return the map, and its new text by its path if the file is damaged."""
    path, stored = directory / MAP_FILE, None
    if shard_file.has_map(directory):
        with suppress(Corrupt):
            stored = shard_file.read_map(directory)

    stores = Counter(
        each.store for each in (stored, *identities.values()) if each and each.store
    )
    ids = [id_ for id_, folder in used.items() if not exists(folder / NEW_FOLDER)]
    # The slots follow from the number of shards. If the last folder is missing, that
    # number is too low, but then the identity of the shard that it was split from
    # disagrees with the rebuilt map.
    rebuilt = MapFile(
        even_shards(max(ids, default=0) + 1),
        max(stores, key=stores.__getitem__, default=""),
    )
    text = shard_file.encode_map(rebuilt)

    if stored is not None and not _is_one_byte_off(path, text):
        shard_file.refuse_unmapped_folders(directory, stored)
        return stored, {}

    if not any(
        own[:4] == rebuilt.identity(shard)[:4]
        for shard in rebuilt.shards
        if (own := identities.get(shard.id))
    ):
        msg = (
            f"{path} cannot be rebuilt, as no {IDENTITY_FILE} agrees with the folders"
            " that are there; put it or the missing folders back, or restore a backup"
        )
        raise Misplaced(msg)
    return rebuilt, {path: text}


def _identity(folder: Path) -> Identity | None:
    try:
        return read_identity(folder)
    except Corrupt, Misplaced:
        return None


def _is_one_byte_off(path: Path, text: str) -> bool:
    old, new = path.read_bytes(), text.encode()
    return (
        len(old) == len(new) and sum(a != b for a, b in zip(old, new, strict=True)) == 1
    )
