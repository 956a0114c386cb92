"""Copy a shard's rows in PostgreSQL to a new shard's tables while its primary serves.

The copy is one checkpoint and every frame since, so it opens like any store. No row is
looked into, except for the checkpoint's position. After any error the copy is of no
further use: PostgreSQL may have gone back in time.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from felixresp.config import MiB
from felixresp.shard_map import Shard
from felixresp.storage.base import StoreError
from felixresp.storage.checkpoint.image import open_record
from felixresp.storage.formats import records
from felixresp.storage.postgresql.connection.link import Link
from felixresp.storage.postgresql.shards.shard_table import make_shard_tables

_ROWS: Final = 2000  # A batch ends at this many rows, or after this many bytes.
_BYTES: Final = 2 * MiB

_HAS_TABLES: Final = "select 1 where to_regclass('cluster') is not null"
_IS_LEFTOVER: Final = "select 1 from cluster, partition where secret = $1 and epoch = 0"
_DROP: Final = "drop table cluster, partition, node, frame, record, setting"
_RECORDS: Final = f"""
select part, key, value from (
    select *, sum(length(value)) over (order by part, key) - length(value) as before
    from (
        select * from record where partition = 0 and (part, key) > ($1, $2)
        order by part, key limit {_ROWS}) as next
) as sized where before < {_BYTES} order by part, key
"""
_FRAMES: Final = f"""
select seq, data from (
    select *, sum(length(data)) over (order by seq) - length(data) as before
    from (
        select * from frame where partition = 0 and seq >= $1
        order by seq limit {_ROWS}) as next
) as sized where before < {_BYTES} order by seq
"""
_STATE: Final = "select key, value from record where partition = 0 and part = 'state'"
_SETTINGS: Final = "select number, name, started, value from setting"
_PUT_RECORDS: Final = """
insert into record select 0, * from unnest($1::text[], $2::bytea[], $3::bytea[])
"""
_PUT_FRAMES: Final = """
insert into frame select 0, * from unnest($1::bigint[], $2::bytea[])
"""
_PUT_SETTINGS: Final = """
insert into setting
select * from unnest($1::bigint[], $2::bytea[], $3::bytea[], $4::bytea[])
"""
_END: Final = "update partition set seq = $1, stopped_cleanly = $2"


class Outdated(Exception):
    """The copy cannot catch up, and must be made again. The text says why."""


class Clone:
    """Copies one shard. The coroutines raise Outdated, StoreError or one of PG_ERRORS.
    The caller keeps the source's frames from being deleted."""

    def __init__(
        self, source: Link, target: Link, on_copied: Callable[[int], None]
    ) -> None:
        self.copied_bytes = 0
        self._on_copied = on_copied
        self._source = source
        self._target = target
        self._next_seq = 0
        self._last_record = "", b""

    async def make_tables(self, shard: Shard, secret: str) -> None:
        """Create the new shard's tables. Tables that never had a primary are left from
        an unfinished split, and are replaced."""
        target = self._target
        await target.execute("begin")
        if await target.fetch(_HAS_TABLES):
            if not await target.fetch(_IS_LEFTOVER, secret):
                msg = (
                    f"the schema {target.address.schema} in {target.address.shown} has"
                    " data that is not in this store's map; drop it, or name another"
                    " database with --to"
                )
                raise StoreError(msg)
            await target.execute(_DROP)
        await make_shard_tables(target, shard, secret)
        await target.execute("commit")

    async def begin_snapshot(self) -> None:
        # Write all records in one transaction. A standby may be running from an earlier
        # attempt, and must not load only a part of them.
        await self._target.execute("begin")
        await self._source.execute("begin isolation level repeatable read read only")
        self._next_seq = await self._checkpoint_seq()

    async def copy_records(self) -> bool:
        """Copy a batch of the snapshot; False at its end."""
        rows = await self._source.fetch(_RECORDS, *self._last_record)
        if rows:
            await self._put(_PUT_RECORDS, rows)
            self._last_record = rows[-1][0], rows[-1][1]
        else:
            await self._source.execute("commit")
            await self._target.execute("commit")
            # Give the planner statistics before the new shard loads the records.
            await self._target.execute("analyze record")
        return bool(rows)

    async def copy_frames(self) -> bool:
        """Copy a batch of new frames; True if more may be waiting."""
        rows = await self._source.fetch(_FRAMES, self._next_seq)
        if not rows:
            return False
        if rows[-1][0] + 1 - self._next_seq != len(rows):
            raise self._lacks_frames()
        size = await self._put(_PUT_FRAMES, rows)
        self._next_seq += len(rows)
        return len(rows) == _ROWS or size >= _BYTES

    async def finish(self, seq: int, *, clean: bool) -> None:
        """Copy the remaining frames, up to ``seq``, and the settings. The source must
        have no primary any more."""
        await self._target.execute("begin")
        while await self.copy_frames():
            pass
        # A checkpoint may cover frames that its primary never got to write.
        if self._next_seq < max(seq + 1, await self._checkpoint_seq()):
            raise self._lacks_frames()

        if rows := await self._source.fetch(_SETTINGS):
            await self._put(_PUT_SETTINGS, rows)
        await self._target.execute(_END, seq, clean)
        await self._target.execute("commit")

    async def _checkpoint_seq(self) -> int:
        """The first frame that the source's checkpoint does not cover."""
        for key, data in await self._source.fetch(_STATE):
            state = open_record(self._source.address.shown, key, data)
            return records.decode_state(state).position.seq
        return 1

    async def _put(self, statement: str, rows: list[Any]) -> int:
        size = sum(len(row[-1] or b"") for row in rows)
        columns = map(list, zip(*rows, strict=True))
        await self._target.execute(statement, *columns, size=size)
        self.copied_bytes += size
        self._on_copied(size)
        return size

    def _lacks_frames(self) -> Outdated:
        return Outdated(f"a frame from {self._next_seq} on is missing")
