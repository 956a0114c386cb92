"""Ask whether a server, or one of its shards, lacks memory or disk space."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from felixresp.client.reply_maps import named, read_map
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


def read_shortages(reply: Any) -> list[Shortage]:
    """Parse the reply to ASK_FULL."""
    return [read_map(Shortage, row) for row in named(reply).get("full", ())]


def ask_shortages() -> RoundTrips[list[Shortage]]:
    """Return the shortages, or none if the server does not tell this user."""
    (reply,) = yield [ASK_FULL]
    if not isinstance(reply, Exception):
        return read_shortages(reply)
    if "syntax error" not in str(reply):
        return []
    (info,) = yield [("INFO", "server", "memory", "persistence")]
    return _from_info(info) if isinstance(info, str) else []


def _from_info(text: str) -> list[Shortage]:
    """Read what a server before 0.5.0 tells. Of its shards it has only sums."""
    info = dict(line.split(":", 1) for line in text.splitlines() if ":" in line)
    shards = int(info.get("shards", 1)) - int(info.get("shards_missing", 0))
    limit = int(info.get("maxmemory", 0)) // shards
    used = int(info.get("used_memory_counted", 0)) // shards
    causes = ["maxmemory"] if 0 < limit < used else []
    if info.get("aof_last_write_status") == "err":
        causes.append("disk")
    return [Shortage(cause, maxmemory=limit, used=used) for cause in causes]
