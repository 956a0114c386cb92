"""What ``grow`` refuses, with any store."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from felixresp.clock import SystemClock
from felixresp.shard_map import Shard, even_shards
from felixresp.storage.base import StoreError
from felixresp.storage.survey import Report

_RECENT_S: Final = 3600


def check_growth(
    shards: Sequence[Shard], reports: Mapping[int, Report], count: int, *, force: bool
) -> None:
    """Raise StoreError if the store cannot, or should not, grow to ``count`` shards."""
    if count < len(shards):
        msg = f"the store has {len(shards)} shards already, and shards are never merged"
        raise StoreError(msg)
    if sorted(s[:3] for s in shards) != [s[:3] for s in even_shards(len(shards))]:
        msg = "the shard map was edited: its slots are not those that growing gives"
        raise StoreError(msg)

    if len(shards) == 1 < count and 0 in reports and not force:
        ago_s = SystemClock().wall_ms() // 1000 - reports[0].cross_slot_s
        if ago_s < _RECENT_S:
            msg = (
                f"a request that would fail with several shards came {max(ago_s, 0)} s"
                " ago, and the server's log names its command; give its keys one hash"
                " tag or a database of their own, then wait an hour or pass --force"
            )
            raise StoreError(msg)
