"""The table in which nodes report the other nodes that do not answer them.

The first report creates the table, so dropping the table does no harm.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from felixresp.storage.postgresql.connection.link import Link
from felixresp.storage.survey import Machine

_IS_USABLE: Final = """
select bool_and(has_table_privilege(to_regclass('unreachable'), privilege))
from unnest('{select,insert,update,delete}'::text[]) as privilege
"""
# The table is not created during a restore. A restore creates the primary keys last, so
# report_pkey shows its end.
_MAY_CREATE: Final = """
select 1 where to_regclass('unreachable') is null
    and to_regclass('report_pkey') is not null
    and has_schema_privilege(current_schema(), 'create')
"""
_CREATE: Final = """
begin;
lock table machine in share row exclusive mode;
create table if not exists unreachable (
    host text, port int, peer_host text, peer_port int,
    since timestamptz not null, seen timestamptz not null,
    primary key (host, port, peer_host, peer_port));
commit
"""
_SWEEP: Final = "delete from unreachable where seen < now() - interval '3 s'"
_REPORT: Final = """
insert into unreachable values ($1, $2, $3, $4, now(), now())
on conflict (host, port, peer_host, peer_port) do update set seen = now()
"""
# No report counts until one has been repeated for 3 s. By then the other nodes have had
# time to report the same fault.
_READ: Final = """
with fresh as (select * from unreachable where seen >= now() - interval '3 s')
select host, port, peer_host, peer_port from fresh
where exists(select from fresh where since < seen - interval '3 s')
"""


async def report_unreachable(
    link: Link, here: Machine, peers: Sequence[Machine]
) -> None:
    """Record that the peers do not answer this node. A report expires unless it is
    repeated. A role without the rights makes none."""
    if await link.fetch(_MAY_CREATE):
        await link.execute(_CREATE)
    if await _is_usable(link):
        await link.execute(_SWEEP)
        for peer in peers:
            await link.execute(_REPORT, *here, *peer)


async def read_unreachable(link: Link) -> list[tuple[Machine, Machine]]:
    rows = await link.fetch(_READ) if await _is_usable(link) else []
    return [(Machine(*row[:2]), Machine(*row[2:])) for row in rows]


async def _is_usable(link: Link) -> bool:
    ((is_usable,),) = await link.fetch(_IS_USABLE)
    return bool(is_usable)
