"""``felixresp move``: copy all data of a stopped server to another store."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Sequence
from contextlib import closing

from felixresp.cli.failures import Parser
from felixresp.cli.offline_store import (
    STORE_FORMS,
    add_target_arguments,
    checkpoint,
    fill,
    has_data,
    open_store,
    require_empty,
    run_with_stores,
)
from felixresp.commands.error_texts import escaped
from felixresp.storage.base import StoreError
from felixresp.storage.shared import SharedStore

_DESCRIPTION = (
    "Copy all data of a stopped server to an empty store, for example from a data"
    " directory to PostgreSQL. The source keeps its data."
)


def parser() -> ArgumentParser:
    result = Parser(prog="felixresp move", description=_DESCRIPTION)
    result.add_argument("source", help=f"the stopped server's store: {STORE_FORMS}")
    add_target_arguments(result)
    return result


def run(argv: Sequence[str]) -> int:
    args = parser().parse_args(argv)
    return run_with_stores(lambda: _move(args.source, args.target, args.store_allow))


def _move(source: str, target: str, store_allow: str) -> str:
    old, old_keys = open_store(source, store_allow, must_exist=True)
    with closing(old):
        new, new_keys = open_store(target, store_allow)
        with closing(new):
            if not has_data(old_keys):
                msg = f"{old.place} has no data"
                raise StoreError(msg)
            require_empty(new, new_keys)  # Before the source's checkpoint takes time.
            checkpoint(old)
            with old.image.reader() as records:
                fill(new, new_keys, records, old_keys.ledger.next_number)
            not_moved = (
                sorted(old.load_settings()) if isinstance(old, SharedStore) else []
            )
    count = sum(len(database) for database in old_keys.databases)
    summary = f"moved {count} keys from {old.place} to {new.place}"
    if not_moved:
        names = ", ".join(escaped(name).decode() for name in not_moved)
        summary += f"; what was set at run time is not moved: {names}"
    return summary
