"""Drop the keys of other shards, which a split leaves, between the clients' turns."""

from __future__ import annotations

from typing import Final

from felixresp.clock import SystemClock
from felixresp.engine.keys.foreign_keys import ForeignKeys
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.log import log_line
from felixresp.shard_map import DATABASE_SLOTS, OwnShard

# The slice before the shard listens: enough to prune a small shard completely.
FIRST_SLICE_MS: Final = 100
SLICE_MS: Final = 4


class Pruning:
    """Drops the keys outside the shard's slots. Clients see none of them meanwhile."""

    def __init__(self, keyspace: Keyspace, shard: OwnShard, clock: SystemClock) -> None:
        self._keyspace = keyspace
        self._shard = shard
        self._clock = clock

        self._flushed = 0
        for db, slot in enumerate(DATABASE_SLOTS):
            if db and not shard.has(slot):
                self._flushed += keyspace.size(db)
                keyspace.flush(db)

        self._foreign = ForeignKeys(keyspace, shard.first_slot, shard.last_slot)
        keyspace.hide(self._foreign)

    @property
    def dropped(self) -> int:
        return self._flushed + self._foreign.dropped

    def run(self, slice_ms: int | None) -> bool:
        """Drop keys for about ``slice_ms``, or all with None; True if none is left."""
        began_ms = self._clock.now_ms()
        while self._foreign.step():
            if slice_ms is not None and self._clock.now_ms() - began_ms >= slice_ms:
                return False
        self._keyspace.hide(None)
        return True

    def log(self) -> None:
        if self.dropped:
            log_line(
                f"dropped {self.dropped} keys that a split has given to other shards;"
                f" this one keeps the slots {self._shard.first_slot} to"
                f" {self._shard.last_slot}",
                "info",
            )
