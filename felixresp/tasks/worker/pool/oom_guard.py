"""``--oom-guard``: kill one process before the OOM killer ends the whole container."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from felixresp.system.memory import (
    bytes_by_process_group,
    container_ratio,
    usable_bytes,
)
from felixresp.tasks.worker.options import log
from felixresp.tasks.worker.pool.process import Process

_FULL = 0.95  # Of the limit.
_GROWTH_MAX = 2 << 30  # Bytes a second. The next check comes before that fills it.
_PAUSE_MIN_S = 0.005
_PAUSE_MAX_S = 0.5


async def guard_memory(candidates: Callable[[], list[Process]]) -> None:
    """Watch the cgroup until cancelled. ``candidates`` are those that it may kill."""
    limit = usable_bytes()
    if not container_ratio():
        log.warning("--oom-guard finds no memory limit: give the container one")
    while True:
        ratio = container_ratio()
        if ratio >= _FULL and (processes := candidates()):
            sizes = bytes_by_process_group()
            largest = max(processes, key=lambda process: sizes[process.pid or 0])
            await largest.kill_for_memory()
        left_s = (_FULL - ratio) * limit / _GROWTH_MAX
        await asyncio.sleep(min(max(left_s, _PAUSE_MIN_S), _PAUSE_MAX_S))
