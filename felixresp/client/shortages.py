"""Ask whether a server, or a shard, lacks memory or disk space, or checkpoints fail."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from felixresp.client.reply_maps import read_map
from felixresp.client.round_trips import RoundTrips

ASK_FULL = "XOVERVIEW", "MATCH", "", "FULL"


@dataclass(frozen=True, slots=True)
class Shortage:
    """Why writes are refused. Sizes are bytes of memory."""

    cause: str = ""  # maxmemory, disk or allocation.
    shard: int | None = None
    maxmemory: int = 0
    used: int = 0
    used_by: Mapping[str, int] = field(default_factory=dict)  # Empty before 0.5.0.
    expire_results: bool = False
    protect_jobs: bool = True
    may_configure: bool = False


@dataclass(frozen=True, slots=True)
class StoreHealth:
    full: Sequence[Shortage] = ()
    # For each error of checkpoints, other than a shortage: how many shards have it.
    # Empty before 0.6.0.
    checkpoint_errors: Mapping[str, int] = field(default_factory=dict)


def read_shortages(reply: Any) -> StoreHealth:
    """Parse the reply to ASK_FULL."""
    return read_map(StoreHealth, reply)


def ask_shortages() -> RoundTrips[StoreHealth]:
    """Return the shortages, or none if the server does not tell this user."""
    (reply,) = yield [ASK_FULL]
    if not isinstance(reply, Exception):
        return read_shortages(reply)
    if "syntax error" not in str(reply):
        return StoreHealth()

    # An older server lacks the option FULL.
    (info,) = yield [("INFO", "server", "memory", "persistence")]
    return StoreHealth(_from_info(info) if isinstance(info, str) else ())


def _from_info(text: str) -> list[Shortage]:
    """Read the shortages from INFO, for a server before 0.5.0. INFO has only sums over
    the shards, so the sizes are averages."""
    info = dict(line.split(":", 1) for line in text.splitlines() if ":" in line)
    shards = int(info.get("shards", 1)) - int(info.get("shards_missing", 0))
    limit = int(info.get("maxmemory", 0)) // shards
    used = int(info.get("used_memory_counted", 0)) // shards
    causes = ["maxmemory"] if 0 < limit < used else []
    if info.get("aof_last_write_status") == "err":
        causes.append("disk")
    return [Shortage(cause, maxmemory=limit, used=used) for cause in causes]
