"""The consumers' last polls, which a primary that stops leaves for its standby.

A poll that delivers nothing is not journaled, and such a primary writes no checkpoint.
The row is only a hint: without it, consumers look idle for longer, as after a crash.
"""

from __future__ import annotations

from contextlib import suppress
from heapq import nlargest
from struct import Struct
from typing import Final

from felixresp.engine.groups.stored.recovery import unstored_polls
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.storage.formats.stored_times import shift
from felixresp.storage.postgresql.connection.connecting import PG_ERRORS
from felixresp.storage.postgresql.connection.link import Link, Links

# Fields: seen ms, active ms, group and consumer.
_POLL: Final = Struct("<qqQQ")
_POLLS_MAX: Final = 50_000  # Clients wait while they are written and read.
_SILENCE_S: Final = 0.5
_ROWS: Final = "record where partition = -4 and part = 'polls'"
# The key is the epoch that may use the row, so that it never meets other data.
_WRITE: Final = f"""
with earlier as (delete from {_ROWS})
insert into record values (-4, 'polls', int8send($1), $2)
"""
_READ: Final = f"select value from {_ROWS} and key = int8send($1)"


async def leave_polls(links: Links, keyspace: Keyspace, epoch: int) -> None:
    by_ms = keyspace.ledger.wall_ahead_ms
    polls = [
        (shift(c.seen_ms, by_ms), shift(c.active_ms, by_ms), group.number, c.number)
        for group, c in unstored_polls(keyspace.streams())
    ]
    if data := b"".join(_POLL.pack(*poll) for poll in nlargest(_POLLS_MAX, polls)):
        with links.temporary(_SILENCE_S) as link, suppress(*PG_ERRORS):
            await link.execute(_WRITE, epoch + 1, data, size=len(data))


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
