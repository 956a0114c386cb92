"""All data into an empty store: ``felixresp move`` takes it from another store, and
``felixresp restore`` from a backup."""

from __future__ import annotations

import argparse
import asyncio
from collections.abc import Sequence
from pathlib import Path

from felixresp.cli.failures import Parser
from felixresp.commands.error_texts import escaped
from felixresp.config import Settings
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.storage.base import StoreError, TakenOver
from felixresp.storage.checkpoint.backup_file import BackupFile
from felixresp.storage.checkpoint.image import Reader, WriteFailed
from felixresp.storage.shared import SharedStore
from felixresp.storage.stores import CheckpointedStore, choose_store, is_url

_MOVE = "Copies all data of a stopped server to another store, which is empty."
_RESTORE = "Puts all data of a backup into a store that is empty. Then start a server."
_PLACE = "a directory, or postgresql://USER@HOST/DATABASE"


def parser() -> argparse.ArgumentParser:
    made = Parser(prog="felixresp move", description=_MOVE)
    made.add_argument("source", help=_PLACE)
    return _with_target(made)


def restore_parser() -> argparse.ArgumentParser:
    made = Parser(prog="felixresp restore", description=_RESTORE)
    made.add_argument("backup", type=Path, help="a file of felixresp backup")
    return _with_target(made)


def _with_target(made: argparse.ArgumentParser) -> argparse.ArgumentParser:
    made.add_argument("target", help=_PLACE)
    made.add_argument(
        "--store-allow", default="", metavar="NAMES", help="see docs/servers.md"
    )
    return made


def run(words: Sequence[str]) -> str:
    """What was moved, as a line. Raises StoreError."""
    given = parser().parse_args(words)
    return asyncio.run(_move(given.source, given.target, given.store_allow))


def restore(words: Sequence[str]) -> str:
    """What was restored, as a line. Raises StoreError."""
    given = restore_parser().parse_args(words)
    return asyncio.run(_restore(given.backup, given.target, given.store_allow))


async def _move(source: str, target: str, allowed: str) -> str:
    """The stores want a running loop."""
    old, old_keys = _open(source, allowed, must_exist=True)
    try:
        new, new_keys = _open(target, allowed)
        try:
            _copy(old, old_keys, new, new_keys)
            left = sorted(old.kept()) if isinstance(old, SharedStore) else []
        finally:
            new.close()
    finally:
        old.close()
    count = sum(len(database) for database in old_keys.databases)
    line = f"moved {count} keys from {old.place} to {new.place}"
    if left:
        names = ", ".join(escaped(name).decode() for name in left)
        line += f"; what was set at run time is not moved: {names}"
    return line


async def _restore(path: Path, target: str, allowed: str) -> str:
    backup = BackupFile(path)
    new, new_keys = _open(target, allowed)
    try:
        _fill(new, new_keys, backup.reader(), backup.next_number)
    finally:
        new.close()
    return f"restored {path} to {new.place}"


def _open(
    place: str, allowed: str, *, must_exist: bool = False
) -> tuple[CheckpointedStore, Keyspace]:
    name = "store" if is_url(place) else "dir"
    if must_exist and name == "dir" and not Path(place).is_dir():
        msg = f"there is no directory {place}"
        raise StoreError(msg)
    settings = Settings(**{name: place, "store_allow": allowed})
    store, keyspace = choose_store(settings), Keyspace(settings)
    try:
        store.open(keyspace)
    except TakenOver as running:
        msg = f"{running}: stop all its servers first"
        raise StoreError(msg) from None
    return store, keyspace


def _copy(
    old: CheckpointedStore,
    old_keys: Keyspace,
    new: CheckpointedStore,
    new_keys: Keyspace,
) -> None:
    if not any(old_keys.databases):
        msg = f"{old.place} has no data"
        raise StoreError(msg)
    _refuse_data(new, new_keys)
    _save(old)
    with old.image.reader() as records:
        _fill(new, new_keys, records, old_keys.ledger.next_number)


def _refuse_data(store: CheckpointedStore, keys: Keyspace) -> None:
    if any(keys.databases):
        msg = f"{store.place} has data already: name an empty store"
        raise StoreError(msg)


def _fill(
    store: CheckpointedStore, keys: Keyspace, records: Reader, next_number: int
) -> None:
    """``next_number`` is the lowest that no record has."""
    _refuse_data(store, keys)
    # Keys that were deleted there may have the same numbers as the new ones: all that
    # is left of them has to go first.
    keys.ledger.know_number(next_number - 1)
    _save(store)
    while _has_garbage(store):
        _save(store)
    try:
        store.image.fill(records)
    except WriteFailed as failure:
        raise StoreError(str(failure)) from None
    _save(store)


def _has_garbage(store: CheckpointedStore) -> bool:
    with store.image.reader() as records:
        return any(records.rows("garbage"))


def _save(store: CheckpointedStore) -> None:
    if not store.checkpoint(wait=True):
        raise StoreError(store.trouble())
