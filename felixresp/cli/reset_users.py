"""``felixresp reset-users``: drop the stored users of a stopped server.

It is a command and no flag of the server, because a flag that was left in place would
undo all revocations at every restart.
"""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from felixresp.argument_types import non_blank
from felixresp.cli.failures import Parser, fail
from felixresp.cli.offline_store import (
    STORE_FORMS,
    add_store_allow,
    open_store,
    settings_for,
)
from felixresp.cli.shards.transfer import stopped_shards
from felixresp.commands.error_texts import escaped
from felixresp.server.failover.stored_rows import USER, replace_users
from felixresp.shard_map import Shard
from felixresp.storage.base import Sharded, StoreError
from felixresp.storage.local.shards.shard_file import has_map, has_own_data
from felixresp.storage.local.stored_users import DamagedUsers
from felixresp.storage.postgresql.connection.resolver import run_with_resolver
from felixresp.storage.stores import choose_store, is_url, open_map
from felixresp.system.files import sync_directory
from felixresp.system.support import require_posix

_DESCRIPTION = (
    "Undo all changes of users and passwords that were made at run time. Stop all"
    " servers first. They then start with the users of their flags and files, so"
    " passwords that were revoked at run time work again. The jobs stay."
)


def parser() -> ArgumentParser:
    result = Parser(prog="felixresp reset-users", description=_DESCRIPTION)
    result.add_argument(
        "store", type=non_blank, help=f"the stopped server's store: {STORE_FORMS}"
    )
    add_store_allow(result)
    return result


def run(argv: Sequence[str]) -> int:
    args = parser().parse_args(argv)
    require_posix("`felixresp reset-users`")
    try:
        print(run_with_resolver(_reset(args.store, args.store_allow)))
    except StoreError as error:
        return fail(error)
    return 0


async def _reset(location: str, store_allow: str) -> str:
    directory = Path(location)
    if not (is_url(location) or has_map(directory) or has_own_data(directory)):
        msg = f"{directory} has no data of felixresp; name the server's --dir"
        raise StoreError(msg)

    try:
        undone = _reset_shard(location, store_allow, None)
    except Sharded:
        undone = set()
        with closing(open_map(settings_for(location, store_allow))) as stored:
            # This leaves an existing map as it is, and locks a data directory.
            await stored.create(1)
            for shard in await stopped_shards(stored):
                undone |= _reset_shard(location, store_allow, shard)

    if not undone:
        return "no user was changed at run time"
    return f"undid the changes of {', '.join(sorted(undone))}"


def _reset_shard(location: str, store_allow: str, shard: Shard | None) -> set[str]:
    """Drop a shard's stored users, and return what they were, in words."""
    if is_url(location):  # Only the primary may write, so take the store over.
        store, _ = open_store(location, store_allow, shard)
    else:  # Opening a directory would create files, which would belong to root.
        store = choose_store(settings_for(location, store_allow), shard)

    with closing(store):
        try:
            rows = replace_users(store, {})
        except DamagedUsers as damage:
            damage.path.unlink()
            sync_directory(damage.path.parent)
            return {f"the users in the damaged file {damage.path}"}
    return {escaped(name).decode() for name in rows if name.startswith(USER)}
