"""The consumers' last polls, which a primary that stops leaves for the next one.

A poll that delivers nothing is not journaled, and a standby or a split's new shard gets
only the journal. Without the row, consumers look idle for longer, as after a crash.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from struct import Struct
from typing import Final

from felixresp.engine.groups.stored.recovery import unstored_polls
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.ledger import shift
from felixresp.storage.postgresql.connection.connecting import PG_ERRORS, DiskFull
from felixresp.storage.postgresql.connection.link import Link

# Fields: seen ms, active ms, group and consumer.
_POLL: Final = Struct("<qqQQ")
_RETRY_S: Final = 0.2  # How long the write is retried. Clients wait meanwhile.
_ROWS: Final = "record where partition = -4 and part = 'polls'"
# The key is the next primary's epoch, so that no later one applies outdated times.
_WRITE: Final = f"""
with earlier as (delete from {_ROWS} and key <> int8send($1))
insert into record values (-4, 'polls', int8send($1), $2)
on conflict (partition, part, key) do update set value = excluded.value
"""
_READ: Final = f"select value from {_ROWS} and key = int8send($1)"


async def leave_polls(link: Link, keyspace: Keyspace, epoch: int) -> None:
    by_ms = keyspace.ledger.wall_ahead_ms
    polls = [
        (shift(c.seen_ms, by_ms), shift(c.active_ms, by_ms), group.number, c.number)
        for group, c in unstored_polls(keyspace.streams())
    ]
    if data := b"".join(_POLL.pack(*poll) for poll in polls):
        write = partial(link.execute, _WRITE, epoch + 1, data, size=len(data))
        with suppress(*PG_ERRORS):
            await link.retry(write, _RETRY_S, (DiskFull,))


async def copy_polls(source: Link, epoch: int, clone: Link) -> None:
    """Copy the polls that the primary of ``epoch`` left, for the clone's first primary.
    Raises one of PG_ERRORS."""
    for (data,) in await source.fetch(_READ, epoch + 1):
        await clone.execute(_WRITE, 1, data, size=len(data))


async def take_polls(link: Link, keyspace: Keyspace, epoch: int) -> None:
    with suppress(*PG_ERRORS):
        for (data,) in await link.fetch(_READ, epoch):
            _apply(data, keyspace)


def _apply(data: bytes, keyspace: Keyspace) -> None:
    by_ms = -keyspace.ledger.wall_ahead_ms
    polls = {poll[2:]: poll for poll in _POLL.iter_unpack(data)}
    for stream in keyspace.streams():
        for group in stream.groups.values():
            for consumer in group.consumers.values():
                if poll := polls.get((group.number, consumer.number)):
                    consumer.seen_ms = shift(poll[0], by_ms)
                    consumer.active_ms = shift(poll[1], by_ms)
