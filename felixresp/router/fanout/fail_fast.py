"""Tell a client which shards are down, in place of making it wait for them.

A client asks for this with a PING: see client/shards.py. Its reports then omit such a
shard, and a request that needs one ends the connection with an error. An error alone
would let the rest of a pipeline or transaction run without its beginning.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING, Final

from felixresp.client.shards import LIST_SHARDS, SHARD_DOWN
from felixresp.clock import seconds
from felixresp.protocol.encoder import encode
from felixresp.protocol.reply import Map
from felixresp.router.fanout import replies
from felixresp.router.operation import Caller, Operation
from felixresp.slots import SLOT_COUNT

if TYPE_CHECKING:
    from felixresp.router.client import Client
    from felixresp.router.link import Link

# How long a shard may be late before the client is closed. This is longer than a
# failover, and shorter than HOLD_S, after which opening a link fails.
GIVE_UP_S = 3.0
_PING: Final = (b"PING", LIST_SHARDS)


def watch(client: Client, awaited: Iterable[Link]) -> None:
    """End the client if it waits for a shard that has not answered for long."""
    late = client.router.health.late
    for link in awaited:
        if link.shard in late and seconds() - late[link.shard] >= GIVE_UP_S:
            is_between_replies = client.mid_frame_link is None
            client.end(SHARD_DOWN % link.shard if is_between_replies else b"")
            return
        link.expect_answer()


def list_shards(client: Caller) -> Operation:
    """Reply with the database's shards, and whether each is up. Any answer to a PING
    shows that a shard is up, even an error."""
    ids = [client.home] if client.db else client.shards.ids
    calls = [client.ask(id_, _PING) for id_ in ids if not client.is_down(id_)]
    while pending := [c for c in calls if not (c.done or client.is_down(c.shard))]:
        yield (*pending, client.tick(pending))

    for call in calls:
        if not call.done:
            client.abandon(call)
    return shard_rows(client, ids, {c.shard for c in calls if c.done and not c.failed})


def shard_rows(client: Caller, ids: Iterable[int], up: Collection[int] = ()) -> bytes:
    rows = []
    for id_ in ids:
        shard = client.shards.map.by_id[id_]
        fields = (
            (b"id", id_),
            (b"up", int(id_ in up)),
            (b"first-slot", 0 if client.db else shard.first_slot),
            (b"last-slot", SLOT_COUNT - 1 if client.db else shard.last_slot),
        )
        rows.append(encode(Map(fields), client.resp))
    return replies.array(rows)
