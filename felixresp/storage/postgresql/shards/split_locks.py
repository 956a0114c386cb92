"""The advisory locks by which ``felixresp shards grow`` tells servers about a split.

A lock ends with its session, so a ``grow`` that dies leaves nothing in force. Each
constant is the argument list of PostgreSQL's functions for advisory locks.
"""

from __future__ import annotations

from typing import Final

_CLASS: Final = int.from_bytes(b"flxs")
# In the map's database. It lets only one grow, restore or move run at a time.
GROWING: Final = f"{_CLASS}, -1"
# In the map's database. The columns ``split_to`` and ``cloned`` are ignored unless this
# lock is held.
SPLITTING: Final = f"{_CLASS}, -2"
# For one shard. While it is held, checkpoints delete no frames.
KEEP_FRAMES: Final = f"{_CLASS}, 'frame'::regclass::oid::int"
# For one shard. While it is held, a primary that stops makes SPLITTER the owner.
HAND_OVER: Final = f"{_CLASS}, 'partition'::regclass::oid::int"
# The owner's ID while ``grow`` finishes a split. It has no heartbeat, so standbys wait
# for it as long as for a dead primary.
SPLITTER: Final = "split"


def cloning(shard: int) -> str:
    """The lock that is held in a new shard's database while its tables are filled."""
    return f"{_CLASS}, {shard}"


def is_free(lock: str) -> str:
    """An SQL condition: nobody holds the lock. If true, it stays true until the
    transaction ends."""
    return f"pg_try_advisory_xact_lock_shared({lock})"
