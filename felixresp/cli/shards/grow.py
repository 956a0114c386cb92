"""``felixresp shards grow``: split the shards of a store."""

from __future__ import annotations

from argparse import ArgumentTypeError, Namespace
from functools import partial
from pathlib import Path
from typing import Any

from felixresp.argument_types import non_blank
from felixresp.cli.failures import EXIT_INCOMPLETE
from felixresp.cli.offline_store import STORE_FORMS, add_store_allow
from felixresp.config import SHARDS_MAX, Settings
from felixresp.shards.grow import directory
from felixresp.storage.base import StoreError
from felixresp.storage.postgresql.connection.resolver import run_with_resolver
from felixresp.storage.stores import is_url, postgresql_address
from felixresp.system.support import IS_LINUX, NO_SHARDS
from felixresp.system.transfer_report import TransferReport

_DESCRIPTION = (
    "Split the shards of a store until there are COUNT. With PostgreSQL the nodes serve"
    " meanwhile; with a directory, stop the node first. If this is interrupted, nothing"
    " is lost: run it again."
)


def add_parser(commands: Any) -> None:
    parser = commands.add_parser(
        "grow", help="split the shards into more", description=_DESCRIPTION
    )
    parser.add_argument("store", type=non_blank, help=STORE_FORMS)
    parser.add_argument(
        "count", type=_count, help=f"the new number: a power of two up to {SHARDS_MAX}"
    )
    parser.add_argument(
        "--to",
        type=non_blank,
        metavar="URL",
        help="put half of the shards into this other PostgreSQL",
    )
    parser.add_argument(
        "--force",
        action="store_true",
        help="grow although clients send requests that will then fail with CROSSSLOT",
    )
    add_store_allow(parser)
    parser.set_defaults(act=_grow)


def _count(text: str) -> int:
    if text not in (str(2**power) for power in range(SHARDS_MAX.bit_length())):
        msg = f"give a power of two up to {SHARDS_MAX}"
        raise ArgumentTypeError(msg)
    return int(text)


def _grow(args: Namespace) -> int:
    report = TransferReport("nothing is lost: run the command again to finish")
    if args.to and not (is_url(args.store) and is_url(args.to)):
        msg = "--to takes a PostgreSQL URL, and only for a store in PostgreSQL"
        raise StoreError(msg)
    if is_url(args.store):
        settings = partial(Settings, store_allow=args.store_allow)
        address = postgresql_address(settings(store=args.store))
        # Imported late, because the module needs asyncpg, which is optional.
        from felixresp.shards.grow import postgresql  # noqa: PLC0415

        place = ""
        if args.to:
            postgresql_address(settings(store=args.to))  # Refuses a mistyped URL.
            place = postgresql.place_of(args.to, args.store)
        job = postgresql.grow(address, args.count, place, report, force=args.force)
    elif not IS_LINUX:
        msg = f"{NO_SHARDS}; grow the directory on the machine that will serve it"
        raise StoreError(msg)
    else:
        job = directory.grow(Path(args.store), args.count, report, force=args.force)

    with report.running():
        run_with_resolver(job)
    noun = "shards" if args.count > 1 else "shard"
    report.say(f"the store has {args.count} {noun}")
    return EXIT_INCOMPLETE if report.has_missing else 0
