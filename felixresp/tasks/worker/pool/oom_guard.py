"""``--oom-guard``: kill one process before the OOM killer ends the whole container."""

from __future__ import annotations

import asyncio
import os
import signal
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from felixresp.system.memory import container_ratio_at_most, sizes_of, usable_bytes
from felixresp.system.processes import list_processes
from felixresp.tasks.worker.options import log
from felixresp.tasks.worker.pool.process import Process
from felixresp.tasks.worker.pool.spawning import signal_group

_FULL = 0.95  # The share of the memory limit at which to kill.
# The assumed fastest growth, in bytes a second. The next check comes before growth at
# this rate could reach _FULL.
_GROWTH_MAX = 8 << 30
_PAUSE_MIN_S = 0.002
_IDLE_PAUSE_MIN_S = 0.02
_PAUSE_MAX_S = 0.5


async def guard_memory(candidates: Callable[[], dict[int, Process]]) -> None:
    """Watch the cgroup until cancelled. It may kill the ``candidates``, by ID."""
    limit = usable_bytes()
    if not _used_ratio():
        log.warning("--oom-guard finds no memory limit: give the container one")
    while True:
        ratio = _used_ratio()
        processes = candidates()
        if ratio >= _FULL and processes:
            await _kill_largest(processes)

        left_s = (_FULL - ratio) * limit / _GROWTH_MAX
        least_s = _PAUSE_MIN_S if processes else _IDLE_PAUSE_MIN_S
        await asyncio.sleep(min(max(left_s, least_s), _PAUSE_MAX_S))


def _used_ratio() -> float:
    return container_ratio_at_most(exact_from=_FULL)


async def _kill_largest(processes: dict[int, Process]) -> None:
    with _stopped(list(processes)):
        trees = process_trees(list(processes))
        largest = max(trees, key=lambda pid: sum(map(_size_of, trees[pid])))
        if _used_ratio() < _FULL:  # A job has ended, or the kernel was quicker.
            return
        for pid in trees[largest] - {largest}:
            with suppress(ProcessLookupError, PermissionError):
                os.kill(pid, signal.SIGKILL)
        await processes[largest].kill_for_memory()


@contextmanager
def _stopped(groups: list[int]) -> Iterator[None]:
    """Stop the process groups during the block, so that they cannot grow while they are
    measured and one is killed."""
    for group in groups:
        signal_group(group, signal.SIGSTOP)
    try:
        yield
    finally:
        for group in groups:
            signal_group(group, signal.SIGCONT)


def process_trees(roots: list[int]) -> dict[int, set[int]]:
    """Return each root with its descendants, and with the orphans of its group."""
    children = defaultdict(list)
    for pid, parent, group in list_processes():
        children[parent].append(pid)
        children[group].append(pid)

    trees = {root: {root} for root in roots}
    for root, tree in trees.items():
        unvisited = [root]
        while unvisited:
            found = set(children[unvisited.pop()]) - tree
            tree.update(found)
            unvisited += found
    return trees


def _size_of(pid: int) -> int:
    with suppress(OSError):
        return sizes_of(pid).undroppable_pss
    with suppress(OSError):  # The kernel is old, or the process has changed its user.
        _, pages, *_ = Path(f"/proc/{pid}/statm").read_text().split()
        return int(pages) * os.sysconf("SC_PAGE_SIZE")
    return 0
