"""Which store, shard and slots a shard's folder holds: its file ``identity.json``."""

from __future__ import annotations

import json
from operator import ne
from pathlib import Path
from typing import Final, NamedTuple

from felixresp.storage.base import Misplaced
from felixresp.storage.formats.frames import segment_numbers
from felixresp.storage.local.damage.advice import with_repair
from felixresp.storage.local.damage.file_errors import unusable, using
from felixresp.storage.local.disk import write_durably
from felixresp.storage.local.lmdb_file import database_path
from felixresp.system.paths import exists, is_folder

IDENTITY_FILE: Final = "identity.json"
# An operator creates this file to start a shard without its lost keys.
START_EMPTY: Final = "start-empty"


class Identity(NamedTuple):
    store: str
    shard: int
    first_slot: int
    last_slot: int
    narrowed: bool = False  # A split may have left keys of other slots.


def read_identity(folder: Path) -> Identity | None:
    """Return the folder's identity, or None if it has none. Raises Misplaced."""
    path = folder / IDENTITY_FILE
    try:
        found = json.loads(path.read_bytes())
        numbers = (int(found[name]) for name in ("shard", "first_slot", "last_slot"))
        return Identity(str(found["store"]), *numbers, bool(found["narrowed"]))  # type: ignore[call-arg, arg-type]
    except FileNotFoundError, NotADirectoryError:
        return None
    except PermissionError as error:
        raise unusable(folder, error) from None
    except (OSError, ValueError, LookupError, TypeError) as error:
        msg = f"cannot read {path}: {error}; put the file back or restore a backup"
        raise Misplaced(with_repair(msg, folder)) from None


def write_identity(folder: Path, identity: Identity) -> None:
    """Raises OSError."""
    write_durably(folder / IDENTITY_FILE, encode_identity(identity))


def encode_identity(identity: Identity) -> str:
    return json.dumps(identity._asdict()) + "\n"


def set_narrowed(folder: Path, *, narrowed: bool) -> None:
    """Raises Misplaced, OSError."""
    if (found := read_identity(folder)) is not None:
        write_identity(folder, found._replace(narrowed=narrowed))


def has_data(folder: Path) -> bool:
    """Whether a store has been opened there, with or without keys. Raises
    StoreError."""
    with using(folder):
        return is_folder(folder) and (
            exists(database_path(folder)) or bool(segment_numbers(folder))
        )


def require_data(folder: Path) -> None:
    """Raises Misplaced."""
    if not has_data(folder):
        msg = (
            f"{folder} {'has no data' if folder.is_dir() else 'is missing'}; mount its"
            " volume, put it back or restore a backup; to start without its keys,"
            f" create the file {folder / START_EMPTY}"
        )
        raise Misplaced(msg)


def require_identity(folder: Path, expected: Identity, map_path: Path) -> None:
    """Raise Misplaced unless the folder has the data that the map expects there."""
    require_data(folder)
    found = read_identity(folder)
    if found is None:
        msg = (
            f"{folder} has no {IDENTITY_FILE}, so it is not shard {expected.shard} of"
            " this store, or is an old copy; put the right folder there"
        )
    elif found.store != expected.store:
        msg = (
            f"{folder} belongs to another store than {map_path}; put the right folder"
            " there, or the right map"
        )
    elif found.shard != expected.shard:
        msg = (
            f"{folder} has the data of shard {found.shard}; put it at"
            f" {folder.with_name(f'shard-{found.shard}')}, and that of shard"
            f" {expected.shard} here"
        )
    elif found[2:4] != expected[2:4]:
        older = folder if found.last_slot > expected.last_slot else map_path
        msg = (
            f"{folder} has the slots {found.first_slot}-{found.last_slot}, and the map"
            f" gives it {expected.first_slot}-{expected.last_slot}: {older} is from"
            " before a split; put the current one back, or restore the whole directory"
        )
    else:
        return

    # Store IDs are random, so one that differs in a single character is damaged, not
    # another store's. A repair can fix that.
    if found and sum(map(ne, found.store, expected.store, strict=False)) == 1:
        msg = with_repair(msg, folder)
    raise Misplaced(msg)
