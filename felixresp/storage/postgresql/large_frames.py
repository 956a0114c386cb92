"""Send a large commit through a temporary table, from which one statement takes it.

As a statement's parameter, the data would be copied several times with the GIL held.
Some hundred megabytes then stop the heartbeat for long enough to cause a failover.
"""

from __future__ import annotations

from typing import Final

from felixresp.config import MiB
from felixresp.storage.postgresql.connection.link import Link

PIECE_BYTES: Final = 8 * MiB
LARGE_BYTES: Final = 8 * PIECE_BYTES
# Each of these two queries yields a commit's frames, the last with the number $5.
# FROM_ARRAY reads the array $6, for a role that may not create temporary tables.
FROM_TABLE: Final = """
select id, $5 - back, (
    select string_agg(data, ''::bytea order by start) from pg_temp.piece
    where back = frames.back)
from owned, (select back from pg_temp.piece where start = 0) as frames
"""
FROM_ARRAY: Final = """
select id, $5 - cardinality($6::bytea[]) + number, data
from owned, unnest($6::bytea[]) with ordinality as frames (data, number)
"""
DROP: Final = "drop table if exists pg_temp.piece"
_MAY_CREATE: Final = "select has_database_privilege(current_database(), 'temporary')"
_CREATE: Final = """
create temporary table piece (
    back bigint, start int, data bytea, primary key (back, start));
alter table pg_temp.piece alter data set storage external
"""
_INSERT: Final = "insert into pg_temp.piece values ($1, $2, $3)"


async def send_pieces(link: Link, frames: list[bytes]) -> bool:
    """Fill the table that FROM_TABLE reads, unless the user may not create it. Raises
    one of PG_ERRORS, which closes the connection and so drops the table."""
    if not (await link.fetch(_MAY_CREATE))[0][0]:
        return False
    await link.execute(_CREATE)
    for back, frame in enumerate(reversed(frames)):
        for start in range(0, len(frame), PIECE_BYTES):
            piece = frame[start : start + PIECE_BYTES]
            await link.execute(_INSERT, back, start, piece, size=len(piece))
    return True
