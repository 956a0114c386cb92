"""Tell the map from a copy of it, for a shard that is in another PostgreSQL.

A physical copy has the original's system identifier, and so has a promoted standby. But
the standby is reached by the same URL, has every commit, and the nodes follow it. So
the shard's processes keep noting their use. They write the time into the map. Then they
write a *note* into the shard's schema: that time, the map's URL, and which running
PostgreSQL has the map.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, NamedTuple

from felixresp.clock import boot_seconds
from felixresp.storage.base import StoreError
from felixresp.storage.postgresql.connection.connecting import PG_ERRORS, Address
from felixresp.storage.postgresql.connection.link import Link, Links

_NOTE_S: Final = 5.0
_POLL_S: Final = 0.05
# Limits the wait for other nodes, in case PostgreSQL's clock was set back.
_AWAIT_S: Final = 60.0
_SILENCE_S: Final = 2.0
# A live node's row in the map is at most this much older than its processes'
# heartbeats, since it is renewed five times a second.
_BEHIND_S: Final = 1.0
_RECONNECT_S: Final = 2.0
_URL_BYTES: Final = 1000  # URLs are cut, so that two fit into a primary key.
_TIME_BYTES: Final = 8  # Big-endian, so times compare as bytes.

_SERVER: Final = """convert_to((
    select oid || ' ' || extract(epoch from pg_postmaster_start_time())
    from pg_database where datname = current_database()), 'utf8')"""
_NOTE_IN_MAP: Final = f"""
insert into felixresp.record
values (-3, 'used by', int4send($1), timestamptz_send(now()))
on conflict (partition, part, key)
do update set value = greatest(record.value, excluded.value)
returning value || {_SERVER}
"""
_NOTE_IN_SHARD: Final = """
insert into record values (-3, 'used', $1, $2)
on conflict (partition, part, key) do update set value = excluded.value
"""
_READ_MAP: Final = f"""
select {_SERVER}, (
    select value from felixresp.record
    where partition = -3 and part = 'used by' and key = int4send($1))
"""
_MACHINES: Final = """
select host, port + $1, extract(epoch from now() - seen)::float from felixresp.machine
"""
# Reads only the notes under the shard's present URL. Any others were copied here
# together with the shard's PostgreSQL.
_NOTES: Final = """
select substring(key from length($1::bytea) + 1), value from {}.record
where partition = -3 and part = 'used' and position($1 in key) = 1
"""
_PROCESSES: Final = """
select host, port, extract(epoch from now() - seen)::float from {}.node
where port > 0 and seen > now() - interval '3 s'
"""
_UNHEARD: Final = """
select 1 from machine where seen > now() - interval '3 s' and seen = any($1)
"""


class MapUse(NamedTuple):
    """What a map knows of a shard's use."""

    address: Address  # The map's address.
    shard: int
    server: bytes  # Changes when PostgreSQL restarts or fails over.
    time: bytes  # When the use was last noted; empty if never.


async def read_use(map_link: Link, shard: int) -> MapUse:
    """Raises one of PG_ERRORS."""
    ((server, time),) = await map_link.fetch(_READ_MAP, shard)
    return MapUse(map_link.address, shard, server, time or b"")


async def sign_of_copy(link: Link, schema: str, use: MapUse) -> str:
    """Why the map is not the one that this schema is used with; empty if nothing says
    so. Raises one of PG_ERRORS."""
    notes: dict[bytes, bytes] = dict(
        await link.fetch(_NOTES.format(schema), _url(link.address))
    )
    time = max(notes.values(), default=b"")[:_TIME_BYTES]

    if time + use.server in notes.values():
        return ""
    if notes and _url(use.address) not in notes:
        url = max(notes, key=notes.__getitem__).decode(errors="replace").strip()
        return f"is used with the map in {url}"
    if use.time < time:
        return "has been used with a newer map than this node's"
    if await _foreign_process(link, schema, use):
        # Right after a restart or a failover of the map, no node has reconnected yet.
        await asyncio.sleep(_RECONNECT_S)
        if stranger := await _foreign_process(link, schema, use):
            return f"is in use at {stranger}, by a node that is not using this map"
    return ""


async def _foreign_process(link: Link, schema: str, use: MapUse) -> str:
    """Return the address of one of the shard's live processes, if none of them belongs
    to a node that is alive in this map; otherwise an empty string."""
    with Links(use.address).temporary(_SILENCE_S) as map_link:
        rows = await map_link.fetch(_MACHINES, use.shard)
    nodes = {(host, port): silent_s for host, port, silent_s in rows}
    processes = await link.fetch(_PROCESSES.format(schema))
    strangers = [
        f"{host}:{port}"
        for host, port, silent_s in processes
        if nodes.get((host, port), float("inf")) > silent_s + _BEHIND_S
    ]
    return strangers[0] if strangers and len(strangers) == len(processes) else ""


async def note_use(map_address: Address, address: Address) -> None:
    """Record in both databases that the shard at ``address`` is used with this map.
    Raises one of PG_ERRORS."""
    # The map is written first, and synchronously whatever --store-allow says. If it
    # lacked a time that the shard has, it would be refused as a copy.
    map_link = Link(Links(map_address), _SILENCE_S, synchronous_commit="on")
    try:
        ((note,),) = await map_link.fetch(_NOTE_IN_MAP, address.shard)
    finally:
        map_link.close()
    with Links(address).temporary(_SILENCE_S) as link:
        await link.execute(_NOTE_IN_SHARD, _url(address) + _url(map_address), note)


async def keep_noting_use(map_address: Address, address: Address) -> None:
    while True:
        with suppress(*PG_ERRORS, StoreError):  # The next round makes up for it.
            await note_use(map_address, address)
        await asyncio.sleep(_NOTE_S)


async def await_other_nodes(
    map_link: Link, renew: Callable[[], Awaitable[object]]
) -> None:
    """Wait until each other node has renewed its row, or counts as dead. In a fresh
    copy of the map, the original's nodes look alive at first. Raises one of PG_ERRORS.
    """
    ((seen,),) = await map_link.fetch("select array(select seen from machine)")
    await renew()
    give_up_s = boot_seconds() + _AWAIT_S
    while await map_link.fetch(_UNHEARD, seen) and boot_seconds() < give_up_s:
        await asyncio.sleep(_POLL_S)


def _url(address: Address) -> bytes:
    return address.shown.encode(errors="replace")[:_URL_BYTES] + b" "
