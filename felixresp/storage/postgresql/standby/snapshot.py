"""A read-only transaction, in which a standby sees the tables as of one moment."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final, NamedTuple

from felixresp.storage.base import NoAnswer
from felixresp.storage.formats.records import State
from felixresp.storage.postgresql.checkpoint.record_reads import STATE, Records
from felixresp.storage.postgresql.checkpoint.recovery import NO_CHECKPOINT
from felixresp.storage.postgresql.connection.connecting import PG_ERRORS
from felixresp.storage.postgresql.connection.io_thread import IOThread
from felixresp.storage.postgresql.connection.link import Link, Links

_SILENCE_S: Final = 1.0
_SESSION: Final = {
    # A snapshot is idle while frames are replayed from the next one.
    "idle_in_transaction_session_timeout": "60s",
    # Do not wait long for a lock. A restore may be waiting for this standby's other
    # snapshot, and the primary's commits would wait behind that restore.
    "lock_timeout": "100ms",
}
_BEGIN: Final = "begin isolation level repeatable read read only"
_HEAD: Final = """
select pg_postmaster_start_time() || ' ' || to_regclass('record')::oid,
    state.xmin::text, state.value,
    frame.xmin::text, substring(frame.data from length(frame.data) - 3),
    (select xmin::text from record where partition = -2 and part = 'filled')
from (select) as one
left join record as state
    on state.partition = 0 and state.part = 'state' and state.key = 'state'
left join frame on frame.partition = 0 and frame.seq = $1
"""


class Head(NamedTuple):
    """What a snapshot says about the history that it belongs to."""

    source: str  # Changes with PostgreSQL's restart or promotion, and with a restore.
    state: State
    state_writer: str | None  # The transaction that wrote the checkpoint.
    frame: tuple[str, bytes] | None  # Writer and checksum of the frame asked for.
    filler: str | None  # The transaction of the last ``restore`` or ``move``.


class Snapshot(Records):
    """Reads in one transaction. Once its connection has failed, every read fails until
    the next ``begin``."""

    def __init__(self, links: Links, io: IOThread) -> None:
        self.place = links.address.shown
        self._link = Link(links, _SILENCE_S, **_SESSION)
        self._io = io
        self._open = False

    def begin(self, seq: int) -> Head:
        """End the transaction, if any, and begin one. The Head describes frame
        ``seq``."""

        async def begin() -> list[Any]:
            self._link.drop_if_outdated()
            await self._link.execute(_BEGIN)
            return await self._link.fetch(_HEAD, seq)

        self.end()
        try:
            (row,) = self._io.call(begin())
        except PG_ERRORS as error:
            raise self._no_answer(error) from error

        self._open = True
        source, state_writer, data, writer, checksum, filler = row
        state = self._state([(STATE, data)] if data else []) or NO_CHECKPOINT
        return Head(source, state, state_writer, writer and (writer, checksum), filler)

    def end(self) -> None:
        if self._open:
            # A failure closes the connection, which ends the transaction too.
            with suppress(NoAnswer):
                self._fetch("rollback")
                # Reset the deadline only now, not after each statement: one that timed
                # out needs its longer deadline in the next snapshot.
                self._link.succeeded()
            self._open = False

    def close(self) -> None:
        async def close() -> None:
            self._link.close()

        self._open = False
        self._io.call(close())

    def _fetch(self, query: str, *args: object) -> list[Any]:
        try:
            if not self._open:
                raise ConnectionResetError
            return self._io.call(self._link.fetch(query, *args))
        except PG_ERRORS as error:
            self._open = False
            raise self._no_answer(error) from error

    def _no_answer(self, error: Exception) -> NoAnswer:
        return NoAnswer(f"{self.place} does not answer: {error!r}")
