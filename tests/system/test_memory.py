"""The peak of a process's memory, and how much of a container's limit is in use."""

import os
import subprocess
import sys

import pytest

from felixresp.router.fanout.info import merge_info
from felixresp.system.memory import container_ratio
from felixresp.tools.web.metrics import exposition
from tests.system.simulated import DEADLINE_S, Simulated

V1 = "rss 1\nshmem 1\ntotal_cache 20\ntotal_rss 80\ntotal_shmem 10"
V2 = "anon 80\nfile 20\nshmem 10"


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
def test_cached_files_do_not_count(tmp_path, *, group, file, limit, stat, ratio):
    path = tmp_path / "sys/fs/cgroup" / file
    texts = {path: limit, path.with_name("memory.stat"): stat}
    for each, text in {tmp_path / "proc/self/cgroup": group, **texts}.items():
        each.parent.mkdir(parents=True, exist_ok=True)
        each.write_text(f"{text}\n")

    assert container_ratio(tmp_path) == ratio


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
