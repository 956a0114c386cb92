"""The peak of a process's memory, and how much of a container's limit is in use."""

import mmap
import os
import subprocess
import sys

import pytest

from felixresp.router.fanout.info import merge_info
from felixresp.system import memory
from felixresp.system.memory import container_ratio, container_ratio_at_most, sizes_of
from felixresp.tools.web.metrics import exposition
from tests.system.simulated import DEADLINE_S, Simulated

MADV_FREE = 8  # Linux's number. A Python built for older systems lacks the name.
V1 = """shmem 50
active_anon 1
total_cache 20
total_rss 89
total_shmem 10
total_active_anon 75
total_inactive_anon 10
total_unevictable 5"""
V2 = """anon 89
file 20
shmem 10
active_anon 70
inactive_anon 10
unevictable 5
pagetables 5
slab_reclaimable 7"""


@pytest.mark.parametrize(
    ("group", "file", "limit", "stat", "ratio"),
    [
        ("0::/", "memory.max", 100, V2, 0.9),
        ("0::/pod/container", "pod/memory.max", 200, V2, 0.45),
        ("0::/", "memory.max", "max", V2, 0),
        ("4:memory:/docker/1", "memory/memory.limit_in_bytes", 100, V1, 0.9),
        ("4:memory:/", "memory/memory.limit_in_bytes", 2**63 - 4096, V1, 0),
    ],
)
def test_what_the_kernel_can_drop_does_not_count(
    tmp_path, *, group, file, limit, stat, ratio
):
    write_cgroup(tmp_path, group, file, limit, stat)

    assert container_ratio(tmp_path) == ratio


def write_cgroup(root, group, file, limit, stat):
    path = root / "sys/fs/cgroup" / file
    texts = {path: limit, path.with_name("memory.stat"): stat}
    for each, text in {root / "proc/self/cgroup": group, **texts}.items():
        each.parent.mkdir(parents=True, exist_ok=True)
        each.write_text(f"{text}\n")


V1_FREED = "shmem 9\ntotal_rss 96\ntotal_active_anon 36"


@pytest.mark.parametrize(
    "cgroup",
    [
        ("0::/", "memory.max", "anon 96\nactive_anon 36"),
        ("4:memory:/", "memory/memory.limit_in_bytes", V1_FREED),
    ],
    ids=["v2", "v1"],
)
@pytest.mark.parametrize(
    ("exact_from", "still_freed", "ratio"),
    [
        (0.95, 30, 0.36),
        (0.95, 5, 0.86),
        (0.95, 0, 0.96),
        (0.95, 99, 0.36),
        (1, 30, 0.96),
    ],
)
def test_freed_pages_that_are_reused_count_near_the_limit(
    tmp_path, monkeypatch, *, cgroup, exact_from, still_freed, ratio
):
    """Two processes have once freed 60 bytes, and each has ``still_freed`` left."""
    group, file, stat = cgroup
    write_cgroup(tmp_path, group, file, 100, stat)
    subgroup = (tmp_path / "sys/fs/cgroup" / file).with_name("worker")
    subgroup.mkdir()
    (subgroup / "cgroup.procs").write_text("17\n18\n")
    monkeypatch.setattr(memory, "sizes_of", lambda _: memory.Sizes(0, 0, still_freed))

    assert container_ratio_at_most(exact_from, tmp_path) == ratio


def test_a_process_counts_freed_pages_only_once_they_are_reused():
    size, before = 64 << 20, sizes_of(os.getpid())

    def growth():
        """In units of the arena's size."""
        pairs = zip(sizes_of(os.getpid()), before, strict=True)
        return [round((now - earlier) / size) for now, earlier in pairs]

    with mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE) as arena:
        arena[:: mmap.PAGESIZE] = b"x" * (size // mmap.PAGESIZE)
        assert growth() == [1, 1, 0]
        arena.madvise(MADV_FREE)
        assert growth() == [0, 0, 1]
        arena[:: mmap.PAGESIZE] = b"y" * (size // mmap.PAGESIZE)
        assert growth() == [1, 1, 0]


def test_the_metric_is_that_of_the_fullest_node():
    texts = [f"# Memory\r\ncontainer_memory_ratio:{x}\r\n" for x in (0.2, 0.9, 0.3)]

    body, _ = exposition([merge_info(texts, 3).encode()])

    assert b"felixresp_container_memory_ratio 0.9\n" in body


LAUNCHER = """
import os, sys
held = b"x" * 2**28
os.execv(sys.executable, [sys.executable, "-c", sys.argv[1]])
"""
LAUNCHED = """
from felixresp.system.memory import peak_bytes
held = b"x" * 2**26
del held
print(peak_bytes())
"""


@pytest.mark.slow
@pytest.mark.parametrize("system", ["linux", "darwin"])
def test_the_peak_is_not_that_of_the_launcher(tmp_path, system):
    variables = {} if system == "linux" else Simulated(system, tmp_path).variables
    command = [sys.executable, "-c", LAUNCHER, LAUNCHED]

    peak = subprocess.check_output(
        command, env=os.environ | variables, timeout=DEADLINE_S
    )

    assert 2**26 < int(peak) < 2**28
