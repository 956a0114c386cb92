"""``felixresp move``: copy all data of a stopped server to another store."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Collection, Sequence
from contextlib import closing
from functools import partial

from felixresp.argument_types import non_blank
from felixresp.cli.failures import Parser
from felixresp.cli.offline_store import (
    STORE_FORMS,
    add_target_arguments,
    fill,
    has_data,
    open_store,
    run_transfer,
)
from felixresp.cli.shards import transfer
from felixresp.cli.target import filling_one
from felixresp.commands.error_texts import escaped
from felixresp.server.failover.stored_rows import copy_users
from felixresp.storage.base import Sharded, StoreError
from felixresp.storage.filling import checkpoint
from felixresp.system.support import require_posix
from felixresp.system.transfer_report import TransferReport

_DESCRIPTION = (
    "Copy all data of a stopped server to an empty store, for example from a data"
    " directory to PostgreSQL. The source keeps its data."
)


def parser() -> ArgumentParser:
    result = Parser(prog="felixresp move", description=_DESCRIPTION)
    result.add_argument(
        "source", type=non_blank, help=f"the stopped server's store: {STORE_FORMS}"
    )
    add_target_arguments(result)
    return result


def run(argv: Sequence[str]) -> int:
    args = parser().parse_args(argv)
    require_posix("`felixresp move`")
    return run_transfer(partial(_move, args.source, args.target, args.store_allow))


async def _move(
    source: str, target: str, store_allow: str, report: TransferReport
) -> str:
    report.begin_step("loading the source")
    try:
        old, old_keys = open_store(source, store_allow, must_exist=True)
    except Sharded:
        return _summary(*await transfer.move(source, target, store_allow, report))

    with closing(old):
        if not has_data(old_keys):
            msg = f"{old.place} has no data"
            raise StoreError(msg)
        with filling_one(target, store_allow, report) as (new, new_keys):
            # The records are read from the checkpoint, so take one first: changes that
            # are only in the journal would be left behind.
            checkpoint(old)
            report.begin_step("moving")
            with old.image.reader() as records:
                fill(new, new_keys, records, old_keys.ledger.next_number, report)
            not_moved = copy_users(old, new)

    count = sum(len(database) for database in old_keys.databases)
    return _summary(count, old.place, new.place, not_moved)


def _summary(count: int, old: str, new: str, not_moved: Collection[bytes]) -> str:
    summary = f"moved {count} keys from {old} to {new}"
    if not_moved:
        names = ", ".join(escaped(name).decode() for name in sorted(not_moved))
        summary += f"; what was set at run time is not moved: {names}"
    return summary
