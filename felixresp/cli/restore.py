"""``felixresp restore``: load a backup into an empty store."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from felixresp.cli.failures import Parser
from felixresp.cli.offline_store import (
    add_target_arguments,
    fill,
    run_transfer,
)
from felixresp.cli.restored_users import RestoredUsers
from felixresp.cli.shards import transfer
from felixresp.cli.target import filling_one
from felixresp.storage.checkpoint.backup_file import BackupFile, check_head
from felixresp.system.paths import is_folder
from felixresp.system.support import require_posix
from felixresp.system.transfer_report import TransferReport

_DESCRIPTION = (
    "Restore a backup into an empty store. Afterwards, start a server on that store."
)


def parser() -> ArgumentParser:
    result = Parser(prog="felixresp restore", description=_DESCRIPTION)
    result.add_argument(
        "backup", type=Path, help="a file or folder written by felixresp backup"
    )
    add_target_arguments(result)
    return result


def run(argv: Sequence[str]) -> int:
    args = parser().parse_args(argv)
    require_posix("`felixresp restore`")
    return run_transfer(partial(_restore, args.backup, args.target, args.store_allow))


async def _restore(
    path: Path, target: str, store_allow: str, report: TransferReport
) -> str:
    restore = transfer.restore if is_folder(path) else _restore_file
    place, users = await restore(path, target, store_allow, report)
    return "\n".join([f"restored {path} to {place}", *users.summary()])


async def _restore_file(
    path: Path, target: str, store_allow: str, report: TransferReport
) -> tuple[str, RestoredUsers]:
    # Check the file first, so that a mistyped name leaves the target alone.
    check_head(path)
    with filling_one(target, store_allow, report) as (store, keys):
        report.begin_step("checking the backup")
        backup = BackupFile(path, report.add_bytes)
        users = RestoredUsers([backup])

        report.begin_step("restoring")
        fill(store, keys, backup.reader(), backup.next_number, report)
        users.write(store)
    return store.place, users
