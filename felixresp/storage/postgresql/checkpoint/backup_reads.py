"""Read a backup from one snapshot of the checkpoint, while the server serves.

The statements run on the server's event loop, one page of records ahead of the client.
None is retried: a new connection would have another snapshot.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Generator
from typing import Any, Final

from felixresp.storage.base import NoAnswer
from felixresp.storage.checkpoint.backup_file import ChunkWriter, UserRows
from felixresp.storage.checkpoint.image import NAMES
from felixresp.storage.formats.records import State
from felixresp.storage.postgresql.checkpoint.record_reads import FETCH, Page
from felixresp.storage.postgresql.checkpoint.record_table import (
    LOST_CHECKPOINT,
    RecordTable,
)
from felixresp.storage.postgresql.connection.connecting import PG_ERRORS
from felixresp.storage.postgresql.connection.link import Link, Links
from felixresp.system.out_of_memory import describe_error

_SILENCE_S: Final = 15.0
_SESSION: Final = {
    # The transaction is idle while a slow client reads a page.
    "idle_in_transaction_session_timeout": "10min",
}
_BEGIN: Final = "begin isolation level repeatable read read only"


class BackupReader:
    def __init__(self, links: Links, table: RecordTable, state: State | None) -> None:
        self._link = Link(links, _SILENCE_S, **_SESSION)
        self._table = table
        self._state = state
        self._unread = deque((name, Page.first(b"")) for name in NAMES)

    def chunks(
        self, loop: asyncio.AbstractEventLoop, users: UserRows
    ) -> Generator[bytes | None]:
        """Yield the file, and None while a page is on its way. Raises StoreError."""
        place = self._table.place
        writer = ChunkWriter(place, users)
        reading = loop.create_task(self._begin())

        try:
            while True:
                while not reading.done():
                    yield None
                if not (pages := reading.result()):
                    break
                reading = loop.create_task(self._read())
                for name, rows in pages:
                    yield from writer.add(name, iter(rows))
            yield from writer.end()
        except PG_ERRORS as error:
            msg = f"{place} does not answer: {describe_error(error)}"
            raise NoAnswer(msg) from error
        finally:
            reading.cancel()
            # The task holds the error, whose traceback holds this frame: a cycle.
            del reading
            self._link.close()

    async def _begin(self) -> list[tuple[str, list[Any]]]:
        await self._link.execute(_BEGIN)
        if await self._table.lost_checkpoint(self._link):
            raise NoAnswer(LOST_CHECKPOINT)
        state = self._state
        if state and not await self._table.has_checkpoint(self._link, state):
            msg = "a later checkpoint has replaced its snapshot"
            raise NoAnswer(msg)
        return await self._read()

    async def _read(self) -> list[tuple[str, list[Any]]]:
        """The next page that has records, after the empty tables before it."""
        pages: list[tuple[str, list[Any]]] = []
        while self._unread and not (pages and pages[-1][1]):
            name, page = self._unread.popleft()
            rows = await self._link.fetch(FETCH, name, *page)
            pages.append((name, rows))
            if following := page.following(rows):
                self._unread.appendleft((name, following))
        return pages
