"""Open and fill a store that no server is using, for ``move`` and ``restore``."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Callable, Coroutine
from pathlib import Path

from felixresp.argument_types import non_blank
from felixresp.cli.failures import EXIT_INCOMPLETE, fail, warn
from felixresp.config import Settings
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.shard_map import Shard
from felixresp.storage.base import StoreError, TakenOver, TargetCheck
from felixresp.storage.checkpoint.image import Reader
from felixresp.storage.checkpoint.missing_payloads import describe_missing
from felixresp.storage.filling import checkpoint, fill_store
from felixresp.storage.local.damage.file_errors import require_directory
from felixresp.storage.postgresql.connection.resolver import run_with_resolver
from felixresp.storage.stores import CheckpointedStore, choose_store, is_url
from felixresp.system.transfer_report import TransferReport

STORE_FORMS = "a data directory, or postgresql://USER@HOST/DATABASE"


def add_target_arguments(parser: ArgumentParser) -> None:
    parser.add_argument(
        "target", type=non_blank, help=f"the empty store to fill: {STORE_FORMS}"
    )
    add_store_allow(parser)


def add_store_allow(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--store-allow",
        default="",
        metavar="NAMES",
        help="accept a PostgreSQL server on which these durability settings are off,"
        " or a proxy; separated by spaces, e.g. 'synchronous_standby_names proxy';"
        " see docs/operate/high-availability.md#managed-postgresql",
    )


def run_transfer(job: Callable[[TransferReport], Coroutine[None, None, str]]) -> int:
    """Run a restore or a move, print its summary or its StoreError, and return the exit
    status."""
    report = TransferReport("nothing was copied yet: run the command again")
    try:
        with report.running():
            report.say(
                run_with_resolver(job(report))
            )  # The stores need a running loop.
    except StoreError as error:
        return fail(error)
    return EXIT_INCOMPLETE if report.has_missing else 0


def settings_for(location: str, store_allow: str) -> Settings:
    setting = "store" if is_url(location) else "dir"
    return Settings(**{setting: location, "store_allow": store_allow})


def open_store(
    location: str,
    store_allow: str,
    shard: Shard | None = None,
    *,
    must_exist: bool = False,
    check_target: TargetCheck | None = None,
) -> tuple[CheckpointedStore, Keyspace]:
    """Open and load a store. Without a ``shard``, raises Sharded if it has several."""
    if must_exist and not is_url(location):
        require_directory(Path(location))

    settings = settings_for(location, store_allow)
    store, keyspace = choose_store(settings, shard), Keyspace(settings)
    store.check_target = check_target
    try:
        store.open(keyspace)
    except TakenOver as running:
        msg = f"{running}: stop all its servers first"
        raise StoreError(msg) from None
    return store, keyspace


def has_data(keys: Keyspace) -> bool:
    """Whether there are keys, libraries or unconfirmed pops. Scripts are only
    a cache."""
    return bool(
        any(keys.databases)
        or keys.scripts.libraries
        or keys.ledger.unconfirmed_pops.values()
    )


def fill(
    store: CheckpointedStore,
    keys: Keyspace,
    records: Reader,
    next_number: int,
    report: TransferReport,
) -> None:
    """Write ``records`` to an empty store. The internal numbers of their values and
    groups must all be below ``next_number``."""
    # Keys deleted from the target may have had the same numbers as the new keys, so
    # their leftover records must be purged first.
    keys.ledger.know_number(next_number - 1)
    checkpoint(store)
    while _has_garbage(store):
        checkpoint(store)
    if missing := fill_store(store, keys.ledger.settings, records, report):
        report.clear()
        warn(describe_missing(store.place, missing))


def _has_garbage(store: CheckpointedStore) -> bool:
    with store.image.reader() as records:
        return any(records.rows("garbage"))
