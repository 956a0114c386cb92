"""Frames on their way to PostgreSQL: one at a time; what comes meanwhile is the next.

A frame without an answer may have been written or not. Its commit is never cancelled:
to take the next epoch waits for its end, and then the frame is there or is sent again.
So a failover of the database is a pause for clients, not an error.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Any, Final

from felixresp.config import MiB
from felixresp.storage import records
from felixresp.storage.postgresql.connecting import TROUBLE, Address
from felixresp.storage.postgresql.ownership import Owned, take
from felixresp.storage.postgresql.record_table import LOST_CHECKPOINT

# Nothing is written where the epoch is another one.
_WRITE: Final = """
with owned as
    (update felixresp.partition set seq = $2 where id = 0 and epoch = $1 returning id)
insert into felixresp.frame select id, $2, $3 from owned returning seq
"""
_LOG = logging.getLogger(__name__)
_FRAME_BYTES: Final = 16 * MiB  # One that has so much takes no more.
_FRAME_BYTES_MAX: Final = 900 * MiB  # PostgreSQL takes messages below 1 GiB.
_SILENT_S: Final = 10.0  # A connection without an answer for so long is given up.
_RETRY_S: Final = 0.1


class Fenced(Exception):
    """Another server owns the data: nothing was written."""


class Lost(Exception):
    """The text says what is not there, and why."""


class Commits:
    """``on_written`` gets the newest number that was added with what is durable now;
    ``on_failure`` is told once why nothing more will be; ``went_back`` is asked of
    each new connection whether its database lacks the last checkpoint."""

    def __init__(
        self,
        address: Address,
        node: str,
        loop: asyncio.AbstractEventLoop,
        on_written: Callable[[int], None],
        on_failure: Callable[[Fenced | Lost], None],
        went_back: Callable[[Any], Awaitable[bool]],
    ) -> None:
        self.epoch = 0
        self.seq = 0  # The newest frame that was sent.
        self._written_seq = 0  # This is the newest that PostgreSQL has confirmed.
        self.added_bytes = 0
        self._address = address
        self._node = node
        self._loop = loop
        self._on_written = on_written
        self._on_failure = on_failure
        self._went_back = went_back
        self._full: deque[tuple[list[bytes], int]] = deque()
        self._open: list[bytes] = []
        self._open_bytes = self._number = 0
        self._connection: Any = None
        self._statement: Any = None
        self._task: asyncio.Task[None] | None = None
        self._sent_s = 0.0

    @property
    def at_rest(self) -> bool:
        return self._task is None

    def begin(self, owned: Owned, recovered_seq: int, added_bytes: int) -> None:
        """What was on its way before is forgotten. So many bytes of frames are there
        that no checkpoint has. The last checkpoint may hold frames that were never
        written: their numbers are not used again, as no recovery would read them."""
        self.epoch, self._written_seq = owned.epoch, owned.seq
        self.seq = max(owned.seq, recovered_seq)
        self.added_bytes, self._open_bytes = added_bytes, 0
        self._full.clear()
        self._open = []

    def add(self, data: bytes, number: int) -> None:
        if self._open_bytes > _FRAME_BYTES:
            self.cut()
        self._open.append(data)
        self._open_bytes += len(data)
        self.added_bytes += len(data)
        self._number = number
        if self._task is None:
            self._task = self._loop.create_task(self._send())

    def cut(self) -> int:
        """The number of the first frame with nothing of what was added so far."""
        if self._open:
            self._full.append((self._open, self._number))
            self._open, self._open_bytes = [], 0
        return self.seq + len(self._full) + 1

    def look(self) -> None:
        """Give up a connection that is silent: its host may be gone."""
        if self._task is not None and self._connection is not None:
            silent_s = self._loop.time() - self._sent_s
            if silent_s > _SILENT_S:
                self._connection.terminate()

    def close(self) -> None:
        if self._task is not None:
            self._task.cancel()
        self._drop()

    async def _send(self) -> None:
        try:
            while self._open or self._full:
                if not self._full:
                    self.cut()
                parts, number = self._full.popleft()
                self.seq += 1
                await self._write(b"".join(parts))
                self._written_seq = self.seq
                self._on_written(number)
        except (Fenced, Lost) as failure:
            self._loop.call_soon(self._on_failure, failure)
        finally:
            self._task = None

    async def _write(self, data: bytes) -> None:
        if len(data) > _FRAME_BYTES_MAX:
            msg = (
                f"one command changed {len(data) // MiB} MiB, more than a row can hold"
            )
            raise Lost(msg)
        data = records.seal(frame_key(self.seq), data)
        while True:
            try:
                if self._connection is None:
                    await self._connect()
                self._note_sending()
                written = await self._statement.fetchval(self.epoch, self.seq, data)
                if written is not None:
                    return
            except TROUBLE as trouble:
                _LOG.warning("PostgreSQL does not answer (%r): changes wait", trouble)
                self._drop()
            is_written = await self._is_written()
            _LOG.warning("PostgreSQL answers again")
            if is_written:
                return

    async def _is_written(self) -> bool:
        """Whether the frame that was sent last is there. Raises Fenced, Lost."""
        while True:
            try:
                if self._connection is None:
                    await self._connect()
                owned = await self._take()
                break
            except TROUBLE:
                self._drop()
                await asyncio.sleep(_RETRY_S)
        if (lost := self._written_seq - owned.seq) > 0:
            msg = f"PostgreSQL lost {lost} commits it had confirmed"
            raise Lost(msg)
        return owned.seq == self.seq

    async def _take(self) -> Owned:
        self._note_sending()
        owned = await take(self._connection, self._node)
        if owned is None:
            raise Fenced
        self.epoch = owned.epoch
        return owned

    async def _connect(self) -> None:
        self._connection = connection = await self._address.connect()
        self._note_sending()
        self._statement = await connection.prepare(_WRITE)
        if await self._went_back(connection):
            await self._take()  # Only the owner can open the data again.
            raise Lost(LOST_CHECKPOINT)

    def _drop(self) -> None:
        if self._connection is not None:
            self._connection.terminate()
            self._connection = self._statement = None

    def _note_sending(self) -> None:
        self._sent_s = self._loop.time()


def frame_key(seq: int) -> bytes:
    """What a frame's checksum covers beside its bytes."""
    return records.stream_key(seq)
