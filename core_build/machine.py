"""How many compilers this machine or container can run at once.

It cannot use felixresp.system: in a checkout that might load an outdated core.
"""

from __future__ import annotations

import math
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

_COMPILER_BYTES = 500 * 2**20  # gcc takes about 400 MB for a part of the core.


def parallel_jobs(root: Path = Path("/")) -> int:
    """Return one for each usable CPU, as far as free memory allows; at least one."""
    limits = [len(os.sched_getaffinity(0)), *_cpu_quotas(root)]
    limits += [free // _COMPILER_BYTES for free in _free_bytes(root)]
    return max(1, min(limits))


def _cpu_quotas(root: Path) -> Iterator[int]:
    for group in _control_groups(root, "cpu"):
        with suppress(OSError, ValueError):  # In version 2, no limit is "max".
            quota, period = map(int, (group / "cpu.max").read_text().split())
            yield math.ceil(quota / period)
        with suppress(OSError, ValueError):  # In version 1 it is -1.
            quota = int((group / "cpu.cfs_quota_us").read_text())
            period = int((group / "cpu.cfs_period_us").read_text())
            if quota > 0:
                yield math.ceil(quota / period)


def _free_bytes(root: Path) -> Iterator[int]:
    """Return what is left of the machine's memory, and under each limit."""
    with suppress(KeyError):
        yield _read_sizes(root / "proc/meminfo")["MemAvailable:"] * 1024
    for group in _control_groups(root, "memory"):
        sizes = _read_sizes(group / "memory.stat")
        # Cached files do not count: the kernel drops them before it kills a process.
        names = ("anon", "shmem") if "anon" in sizes else ("total_rss", "total_shmem")
        used = sum(sizes.get(name, 0) for name in names)
        for limit in ("memory.max", "memory.high", "memory.limit_in_bytes"):
            with suppress(OSError, ValueError):
                yield int((group / limit).read_text()) - used


def _control_groups(root: Path, controller: str) -> Iterator[Path]:
    """Return the folders of this process's control group and those above it.

    A container may see only its own group, at the top.
    """
    for line in _read_lines(root / "proc/self/cgroup"):
        _, controllers, path = line.split(":", 2)
        if not controllers:  # Version 2.
            mount = root / "sys/fs/cgroup"
        elif controller in controllers.split(","):
            mount = root / "sys/fs/cgroup" / controller
        else:
            continue
        group = Path(path.lstrip("/"))
        for each in (group, *group.parents):
            yield mount / each


def _read_sizes(file: Path) -> dict[str, int]:
    return {name: int(size) for name, size, *_ in map(str.split, _read_lines(file))}


def _read_lines(file: Path) -> list[str]:
    try:
        return file.read_text().splitlines()
    except OSError:
        return []
