"""Log when ``maxmemory`` is reached, and renew the memory reserve afterwards.

The reserve lets running jobs finish while memory is full (commands/backpressure.py).
"""

from __future__ import annotations

from felixresp.commands.backpressure import is_near_limit
from felixresp.commands.context import StoreSpace
from felixresp.commands.early_expiry import is_memory_full
from felixresp.config import Settings
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.log import log_line


def watch_memory(space: StoreSpace, keyspace: Keyspace, settings: Settings) -> None:
    """Log when the data exceeds maxmemory, and when it is well below again.

    The margin keeps the log short: a full queue crosses the limit with every job.
    """
    footprint, limit = keyspace.footprint, settings.maxmemory
    if not space.full:
        space.written_bytes = 0

    if limit and footprint.exceeds(limit):
        if not space.logged_maxmemory and is_memory_full(keyspace):
            space.logged_maxmemory = True
            log_line("maxmemory is reached: commands that add data fail", "error")
        return

    if not space.full:
        space.least_bytes = space.least_non_list_bytes = 0
        if space.reserve_open_until_ms and not is_near_limit(keyspace, limit):
            space.reserve_open_until_ms = 0

    if space.logged_maxmemory and not (limit and footprint.exceeds(limit * 9 // 10)):
        space.logged_maxmemory = False
        log_line("the data is well below maxmemory again", "info")
