"""The keys, and what each kind of client does with them."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cache

from felixresp.shard_map import ShardMap, even_shards
from felixresp.slots import hash_slot
from tests.shards.nodes import key_in

SHARDS_MAX = 4
GROUP = "workers"
STREAMS, LISTS, CHANNELS = (
    tuple(key_in(shard, SHARDS_MAX, prefix) for shard in range(SHARDS_MAX))
    for prefix in ("stream", "list", "channel")
)


@dataclass(frozen=True)
class Role:
    name: str
    request: str  # {name} stands for the client's name.
    blocks_on: tuple[str, ...] = ()  # Such a client repeats its request.
    publish: str = ""  # With a message added, this request reaches the client.


@cache
def shard_of(key: str, shards: int) -> int:
    return ShardMap(even_shards(shards)).slot_ids[hash_slot(key.encode())]


def _reader(name: str, command: str, id_: str, keys: tuple[str, ...]) -> Role:
    ids = [id_] * len(keys)
    return Role(name, " ".join([command, "STREAMS", *keys, *ids]), keys)


_WORK = f"XREADGROUP GROUP {GROUP} {{name}} COUNT 1"
POLLER = _reader("polling-worker", f"{_WORK} BLOCK 2000", ">", STREAMS)
READER = _reader("reader", "XREAD BLOCK 0", "$", STREAMS)
WAITING = (
    _reader("worker", f"{_WORK} BLOCK 0", ">", STREAMS),
    POLLER,
    _reader("one-stream-worker", f"{_WORK} BLOCK 0", ">", STREAMS[-1:]),
    READER,
    *(Role("popper", f"BLPOP {key} 0", (key,)) for key in LISTS),
    Role("subscriber", "SUBSCRIBE news", publish="PUBLISH news"),
    Role("pattern-subscriber", "PSUBSCRIBE log.*", publish="PUBLISH log.a"),
    *(
        Role("shard-subscriber", f"SSUBSCRIBE {key}", publish=f"SPUBLISH {key}")
        for key in CHANNELS
    ),
    Role("watcher", f"WATCH {LISTS[-1]}"),
)
# With a job added, each of these requests enqueues it.
ENQUEUES = (
    *(f"XADD {key} * job" for key in STREAMS),
    *(f"RPUSH {key}" for key in LISTS),
)
PRODUCING = tuple(Role("producer", f"{request} {{name}}") for request in ENQUEUES)
