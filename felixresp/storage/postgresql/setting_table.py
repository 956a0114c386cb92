"""Runtime settings and users as rows, so that they survive a failover.

They include passwords, and PostgreSQL may log the parameters of a slow statement. So
values are masked with the store's secret.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from hashlib import shake_256
from secrets import token_bytes
from typing import Any, Final

from felixresp.storage.base import SharedSettings, StoreError
from felixresp.storage.postgresql.connection.connecting import (
    PG_ERRORS,
    DiskFull,
    TooLarge,
)
from felixresp.storage.postgresql.connection.link import Link, Links, Unconfirmed

_KEEP_S: Final = 1.0  # How long a write is retried. All clients wait meanwhile.
_SILENCE_S: Final = 0.6
_READ_S: Final = 20.0
_SALT_BYTES: Final = 16
_REFUSALS: Final = (TooLarge, DiskFull)

# A statement that timed out may still run, even after the one that undoes it. So
# statements are numbered: the higher number wins, and a deleted row stays as a
# tombstone. The lock on ``partition`` makes a takeover wait for the statement.
_PUT: Final = """
with owned as
    (select from partition
     where id = 0 and node = $1 and {durable} for key share)
insert into setting
select $2, new.* from owned, unnest($3::bytea[], $4::bytea[], $5::bytea[]) as new
on conflict (name) do update
set number = excluded.number, started = excluded.started, value = excluded.value
where setting.number < excluded.number
"""
_SWEEP: Final = "delete from setting where value is null"
_READ: Final = "select number, name, started, value from setting"


class SettingTable:
    """Reads and writes the table ``setting``, on the I/O thread."""

    def __init__(self, links: Links, secret: Callable[[], str]) -> None:
        self._address = links.address
        self._node = links.node
        self._link = Link(links, _SILENCE_S)
        self._secret = secret
        self.rows: dict[bytes, SharedSettings] = {}
        self._number = 0  # The number of the newest write.
        self._undoing: asyncio.Task[None] | None = None

    async def close(self) -> None:
        if self._undoing is not None:
            self._undoing.cancel()
        self._link.close()

    async def read(self) -> Mapping[bytes, SharedSettings]:
        """Raises one of PG_ERRORS."""
        rows = await self._link.retry(self._read, _READ_S)
        self._number = max((number for number, *_ in rows), default=0)
        self.rows = {
            name: SharedSettings(self._unmask(started), self._unmask(value))
            for _, name, started, value in rows
        }
        return self.rows.copy()

    async def _read(self) -> list[Any]:
        await self._link.execute(_SWEEP)
        return await self._link.fetch(_READ)

    async def keep(self, changed: Mapping[bytes, SharedSettings | None]) -> None:
        """Store the changes, or raise StoreError. A write whose outcome is unknown is
        undone as soon as PostgreSQL answers, unless this server exits first. Until then
        further changes are refused."""
        silent = f"{self._address.shown} does not answer"
        if self._undoing is not None and not self._undoing.done():
            raise StoreError(silent)

        try:
            put = partial(self._put, changed)
            is_primary = await self._link.retry(put, _KEEP_S, _REFUSALS)
        except _REFUSALS as refusal:  # Nothing was written, so nothing is undone.
            msg = f"{self._address.shown} refuses it: {refusal.message}"
            raise StoreError(msg) from refusal
        except PG_ERRORS as error:
            before = {name: self.rows.get(name) for name in changed}
            self._undoing = asyncio.create_task(self._undo(before))
            msg = f"{silent}: {error!r}"
            raise StoreError(msg) from error
        if not is_primary:
            msg = "another server owns the data"
            raise StoreError(msg)

        for name, row in changed.items():
            self.rows.pop(name, None)
            if row is not None:
                self.rows[name] = row

    async def _undo(self, before: Mapping[bytes, SharedSettings | None]) -> None:
        with suppress(TooLarge):  # Then the statement to undo was refused too.
            await self._link.retry(partial(self._put, before), final=(TooLarge,))

    async def _put(self, changed: Mapping[bytes, SharedSettings | None]) -> bool:
        """Write the rows. Returns False if this server is deposed: nothing was
        written."""
        self._number += 1
        names = list(changed)
        started = [self._mask(row and row.started) for row in changed.values()]
        values = [self._mask(row and row.value) for row in changed.values()]
        args = self._node, self._number, names, started, values
        size = sum(len(value or b"") for value in values)

        statement = _PUT.format(durable=self._address.durable_sql)
        tag = await self._link.execute(statement, *args, size=size)
        if not await self._address.is_durable(self._link):
            msg = "it has a setting under which writes can be lost"
            raise Unconfirmed(msg)
        return tag != "INSERT 0 0"

    def _mask(self, text: bytes | None) -> bytes | None:
        if text is None:
            return None
        salt = token_bytes(_SALT_BYTES)
        return salt + self._xor(salt, text)

    def _unmask(self, masked: bytes) -> bytes:
        return self._xor(masked[:_SALT_BYTES], masked[_SALT_BYTES:])

    def _xor(self, salt: bytes, text: bytes) -> bytes:
        """XOR with a key stream: masks and unmasks."""
        key = shake_256(self._secret().encode() + salt).digest(len(text))
        both = int.from_bytes(text) ^ int.from_bytes(key)
        return both.to_bytes(len(text))
