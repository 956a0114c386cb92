"""What a client and a router say to each other about shards that are down.

Both requests are a PING, so they need no new permission, and any other server echoes
them. The router's side is in router/fanout/fail_fast.py.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from felixresp.client.errors import FatalError
from felixresp.client.reply_maps import read_map
from felixresp.client.round_trips import RoundTrips
from felixresp.slots import hash_slot

FAIL_FAST: Final = b"felixresp-fail-fast"
LIST_SHARDS: Final = b"felixresp-shards"
# The prefix is LOADING on purpose: redis-py takes that for a connection error, and so
# reads no further replies.
SHARD_DOWN: Final = b"-LOADING shard %d is down\r\n"
_SHARD_DOWN = re.compile(r"(LOADING )?shard \d+ is down")


class ShardDown(FatalError):
    """A tool needs a shard that is down. The message names it."""


@dataclass(frozen=True, slots=True)
class Shard:
    """A shard and its range of slots. Each of the databases 1 to 15 lies on a single
    shard, which is listed with all slots."""

    id: int = 0
    up: bool = True
    first_slot: int = 0
    last_slot: int = 0


def ask_shards() -> RoundTrips[list[Shard]]:
    """Return the shards of this database. There are none unless the server is a
    router for several shards."""
    (reply,) = yield [("PING", LIST_SHARDS)]
    return [read_map(Shard, row) for row in reply] if isinstance(reply, list) else []


def ask_down_shards() -> RoundTrips[list[Shard]]:
    return [shard for shard in (yield from ask_shards()) if not shard.up]


def is_shard_down(error: BaseException) -> bool:
    """Tell whether this is a router's last reply on a connection that fails fast."""
    return _SHARD_DOWN.fullmatch(str(error)) is not None


def lies_in(shards: Sequence[Shard], key: str | bytes) -> bool:
    """Tell whether the key's slot belongs to one of these shards."""
    data = key.encode("utf-8", "surrogateescape") if isinstance(key, str) else key
    slot = hash_slot(data)
    return any(shard.first_slot <= slot <= shard.last_slot for shard in shards)


def down_text(shards: Sequence[Shard]) -> str:
    """Say which shards are down, as in ``shard 1 is down``."""
    ids = ", ".join(str(shard.id) for shard in shards)
    return f"shard {ids} is down" if len(shards) == 1 else f"shards {ids} are down"
