"""Grow a store in PostgreSQL: check it, then split one shard after the other."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence
from contextlib import closing, suppress
from typing import Final
from urllib.parse import parse_qsl, unquote, urlsplit

from felixresp.clock import seconds
from felixresp.config import MiB
from felixresp.shard_map import Shard, even_shards, parent_of
from felixresp.shards.grow.clone import Outdated
from felixresp.shards.grow.refusals import check_growth
from felixresp.shards.grow.split import Split, connect
from felixresp.storage.base import StoreError
from felixresp.storage.postgresql.connection.connecting import (
    PG_ERRORS,
    Address,
    Denied,
    DiskFull,
)
from felixresp.storage.postgresql.schema import is_outdated
from felixresp.storage.postgresql.shards.shard_table import (
    ShardTable,
    check_connections,
)
from felixresp.storage.survey import Survey
from felixresp.system.out_of_memory import describe_error
from felixresp.system.transfer_report import TransferReport

_ATTEMPTS: Final = 5  # How often each split is tried.
_RETRY_S: Final = 1.0


async def grow(
    address: Address, count: int, place: str, report: TransferReport, *, force: bool
) -> None:
    """Split shards until there are ``count``. Raises StoreError.

    With a ``place``, the upper half of the ``count`` shards goes to that PostgreSQL;
    other new shards stay where their data is.
    """
    with closing(ShardTable(address.of_shard(0))) as table:
        survey = await table.survey()
        check_growth(survey.shards, await table.read_reports(), count, force=force)
        shards = _planned(survey.shards, count, place)
        if len(survey.shards) < count:
            _check_servers(survey)
            await _check_places(address, shards, survey)
        for new in shards[len(survey.shards) :]:
            await _split(table, address, shards[parent_of(new.id)], new, report)


def place_of(url: str, store_url: str) -> str:
    """Return another PostgreSQL's URL as the map stores it, without the password.
    Raises StoreError."""
    if _password(url) not in ("", _password(store_url)):
        msg = (
            "the map keeps no password: give the role one password in both databases,"
            " or leave it out of the URLs and use PostgreSQL's password file"
        )
        raise StoreError(msg)
    parts = urlsplit(url)
    if "sslpassword" in dict(parse_qsl(parts.query)):
        msg = "the map keeps no password: put sslpassword into a service file"
        raise StoreError(msg)

    credentials, _, hosts = parts.netloc.rpartition("@")
    user = credentials.partition(":")[0]
    options = [o for o in parts.query.split("&") if not o.startswith("password=")]
    query = "&".join(options)
    return (
        f"{parts.scheme}://{user}{'@' * bool(user)}{hosts}{parts.path}"
        f"{'?' * bool(query)}{query}"
    )


def _password(url: str) -> str:
    parts = urlsplit(url)
    in_query = dict(parse_qsl(parts.query)).get("password", "")
    return unquote(parts.password or "") or in_query


def _planned(old: Sequence[Shard], count: int, place: str) -> list[Shard]:
    """Return the old shards, and the new ones with the slots that they begin with, in
    the order of their IDs."""
    shards = sorted(old)
    for id_ in range(len(old), count):
        moved = place if id_ >= count // 2 else ""
        first = even_shards(id_ + 1)[id_]
        shards.append(first._replace(place=moved or shards[parent_of(id_)].place))
    return shards


def _check_servers(survey: Survey) -> None:
    running = [each for shard in survey.running.values() for each in shard]
    for each in running:
        if not (each.process.supervised or each.silent):
            msg = (
                f"the server at {each.process.host}:{each.process.port} runs without"
                " --shards; restart it with --shards and --redirect-port"
            )
            raise StoreError(msg)
    if not any(survey.machines.values()) and any(r.owns and r.silent for r in running):
        msg = "no node runs, and the last one was not stopped in order; start a node"
        raise StoreError(msg)


async def _check_places(
    address: Address, shards: Sequence[Shard], survey: Survey
) -> None:
    nodes = max(sum(survey.machines.values()), 1)
    for place, count in Counter(shard.place for shard in shards).items():
        with closing(connect(address.of_shard(0, place))) as link:
            try:
                await link.address.check(link)
                await check_connections(link, count, nodes)
                outdated = not place and await is_outdated(link)
            except PG_ERRORS as error:
                raise StoreError(link.address.describe_failure(error)) from error
        if outdated:
            msg = "the tables are those of an earlier release; start a node first"
            raise StoreError(msg)


async def _split(
    table: ShardTable,
    address: Address,
    parent: Shard,
    new: Shard,
    report: TransferReport,
) -> None:
    began_s = seconds()
    for attempts_left in reversed(range(_ATTEMPTS)):
        with closing(Split(address, parent, new, report)) as split:
            try:
                await split.run()
                break
            except (Outdated, *PG_ERRORS) as error:
                failure = f"splitting shard {parent.id} failed: {describe_error(error)}"
                if not attempts_left or isinstance(error, Denied | DiskFull):
                    msg = f"{failure}; nothing is lost: run this again to continue"
                    raise StoreError(msg) from error

        await asyncio.sleep(_RETRY_S)
        with suppress(StoreError):
            # The split was committed despite the error.
            if len((await table.survey()).shards) > new.id:
                break

        report.say(f"{failure}; trying again")
    report.say(
        f"shard {parent.id} gave the slots {new.first_slot}-{new.last_slot} to shard"
        f" {new.id}: copied {split.clone.copied_bytes / MiB:.0f} MiB in"
        f" {seconds() - began_s:.1f} s"
    )
