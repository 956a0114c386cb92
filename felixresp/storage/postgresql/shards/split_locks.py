"""The advisory locks by which ``felixresp shards grow`` tells servers about a split.

A lock ends with its session, so a ``grow`` that dies leaves nothing in force. Each
constant is the argument list of PostgreSQL's functions for advisory locks.
"""

from __future__ import annotations

from typing import Final

_CLASS: Final = int.from_bytes(b"flxs")
# In the map's database: only one grow, restore or move runs.
GROWING: Final = f"{_CLASS}, -1"
# In the map's database: ``split_to`` and ``cloned`` count.
SPLITTING: Final = f"{_CLASS}, -2"
# In a shard's schema: checkpoints delete no frames.
KEEP_FRAMES: Final = f"{_CLASS}, 'frame'::regclass::oid::int"
# In a shard's schema: a primary that stops leaves the data to SPLITTER.
HAND_OVER: Final = f"{_CLASS}, 'partition'::regclass::oid::int"
# A primary without a heartbeat: standbys wait for it as long as for a dead one.
SPLITTER: Final = "split"


def cloning(shard: int) -> str:
    """In a new shard's database: its tables are being filled."""
    return f"{_CLASS}, {shard}"


def is_free(lock: str) -> str:
    """An SQL condition. If it holds, it does until the transaction ends."""
    return f"pg_try_advisory_xact_lock_shared({lock})"
