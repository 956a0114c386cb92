"""The number of compilers follows the CPUs and the memory that the build may use."""

from __future__ import annotations

import os

import pytest

from core_build import machine
from tests.core_build.checkout import LIBRARIES

GB = 2**30
V1 = "4:memory:/a/b\n2:cpu,cpuacct:/a/b\n0::/"
V2 = "0::/a/b"


@pytest.mark.parametrize(
    ("groups", "limits", "free_gb", "jobs"),
    [
        ("", {}, 64, 16),
        ("", {}, 2, 4),
        (V2, {"a/b/cpu.max": "max 100", "a/b/memory.max": "max"}, 64, 16),
        (V2, {"a/b/cpu.max": "800 100", "a/cpu.max": "250 100"}, 64, 3),
        (V2, {"memory.max": GB, "memory.stat": f"anon {GB // 10}"}, 64, 1),
        (V2, {"memory.high": 2 * GB, "memory.stat": f"anon 0\nfile {GB}"}, 64, 4),
        (V2, {"a/memory.max": GB // 4}, 64, 1),
        (V1, {"cpu/cpu.cfs_quota_us": -1, "cpu/cpu.cfs_period_us": 100}, 64, 16),
        (V1, {"cpu/cpu.cfs_quota_us": 200, "cpu/cpu.cfs_period_us": 100}, 64, 2),
        (V1, {"memory/a/memory.limit_in_bytes": 3 * GB}, 64, 6),
    ],
)
def test_the_lowest_limit_decides(tmp_path, monkeypatch, groups, limits, free_gb, jobs):
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(16))
    files = {f"sys/fs/cgroup/{name}": text for name, text in limits.items()}
    files["proc/self/cgroup"] = groups
    files["proc/meminfo"] = f"MemAvailable: {free_gb * GB // 1024} kB"
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(str(text))

    assert machine.parallel_jobs(tmp_path) == jobs


def test_with_one_job_no_two_tools_run_at_once(checkout, monkeypatch):
    monkeypatch.setattr(machine, "parallel_jobs", lambda: 1)
    checkout.write("tools/mypyc_hook", "import os; os.symlink(str(os.getpid()), 'pid')")
    checkout.write(
        "tools/cc_hook",
        "mkdir busy && [ ! -e /proc/$(readlink pid) ] && rmdir busy || exit 1",
    )

    checkout.build()

    assert checkout.libraries() == LIBRARIES
