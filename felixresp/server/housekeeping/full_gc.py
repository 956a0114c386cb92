"""Full garbage collections: once a day, and at MEMORY PURGE.

They free the reference cycles that became garbage after system/gc_tuning.py froze them.
All threads wait during a collection, even the one that sends the heartbeats, so a large
process skips it.
"""

from __future__ import annotations

import asyncio
import gc
import sys
from random import uniform
from typing import Final

from felixresp.clock import seconds
from felixresp.log import log_line
from felixresp.system.memory import resident_bytes

# Collecting this many objects takes about 250 ms at most, an eighth of the shortest
# lease; see `python -m tests.bench gc`.
OBJECTS_MAX: Final = 1_000_000
_OBJECT_BYTES: Final = 100  # On average.
_DAY_S: Final = 24 * 3600


def collect_daily() -> None:
    """Schedule a full collection for every day.

    The time has jitter, so that processes that started together do not pause together.
    """

    def collect() -> None:
        collect_daily()
        collect_all()

    asyncio.get_running_loop().call_later(_DAY_S * uniform(0.99, 1), collect)


def collect_all() -> None:
    objects = _count_objects()
    if objects > OBJECTS_MAX:
        log_line(
            f"full garbage collection skipped: {objects} objects would pause this"
            f" process for too long (the limit is {OBJECTS_MAX})",
            "info",
        )
        return

    began_s = seconds()
    gc.unfreeze()
    freed = gc.collect()
    gc.freeze()

    took_ms = round((seconds() - began_s) * 1000)
    log_line(
        f"full garbage collection freed {freed} of {objects} objects in {took_ms} ms",
        "info",
    )


def _count_objects() -> int:
    """Estimate the number of objects, without visiting them.

    Strings and numbers count too, as a collection follows each reference. With
    PYTHONMALLOC=malloc, Python keeps no count, so the memory in use is the guide.
    """
    resident, of_files = resident_bytes()
    return sys.getallocatedblocks() or (resident - of_files) // _OBJECT_BYTES
