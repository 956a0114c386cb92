"""The row that keeps servers off a database until a restore or move has finished."""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from felixresp.storage.base import StoreError, Unfinished
from felixresp.storage.postgresql.connection.connecting import (
    MISCONFIGURED,
    PG_ERRORS,
    Address,
    DiskFull,
)
from felixresp.storage.postgresql.connection.io_thread import IOThread
from felixresp.storage.postgresql.connection.link import Link, Links
from felixresp.storage.postgresql.shards.split_locks import GROWING

_SILENCE_S: Final = 5.0
_RETRY_S: Final = 15.0
_ROW: Final = "felixresp.record where partition = -2 and part = 'unfinished'"
# Before 0.6.0 the marker was a table.
_READ: Final = f"""
select value from {_ROW}
union all select '[]' where to_regclass('felixresp.unfinished') is not null
"""
_WRITE: Final = """
insert into felixresp.record values (-2, 'unfinished', '', $1)
on conflict (partition, part, key) do update set value = excluded.value
"""


async def refuse_unfinished(link: Link) -> None:
    """Raise Unfinished if the marker is there. ``link`` must lead to the store's first
    PostgreSQL."""
    if await link.fetch(_READ):
        emptying = "drop the schemas felixresp and felixresp_*"
        raise Unfinished(link.address.shown, emptying)


class MarkerRow:
    """Implements storage.base.RestoreMarker, and keeps other tools out meanwhile."""

    removal = f"run: delete from {_ROW}"

    def __init__(self, address: Address) -> None:
        self._io = IOThread()
        self._link = Link(Links(address), _SILENCE_S)
        try:
            if not self._fetch(f"select 1 where pg_try_advisory_lock({GROWING})"):
                msg = f"another restore, move or grow is at work in {address.shown}"
                raise StoreError(msg)
        except BaseException:
            self.close()
            raise

    def read(self) -> dict[int, int] | None:
        rows = self._fetch(_READ)
        return dict(json.loads(rows[0][0])) if rows else None

    def write(self, commits: Mapping[int, int]) -> None:
        self._fetch(_WRITE, json.dumps(list(commits.items())).encode())
        # An old report may say that a shard has no keys of other shards' slots, which
        # need not be true of the new data.
        if self._fetch("select 1 where to_regclass('felixresp.report') is not null"):
            self._fetch("delete from felixresp.report")

    def remove(self) -> None:
        self._fetch("drop table if exists felixresp.unfinished")
        self._fetch(f"delete from {_ROW}")

    def close(self) -> None:
        async def close() -> None:
            self._link.close()

        self._io.call(close())
        self._io.close()

    def _fetch(self, query: str, *args: object) -> list[Any]:
        link = self._link
        job = partial(link.fetch, query, *args)
        try:
            return self._io.call(link.retry(job, _RETRY_S, (*MISCONFIGURED, DiskFull)))
        except PG_ERRORS as error:
            raise StoreError(link.address.describe_failure(error)) from error
