"""A cycle that dies after it was frozen is freed daily, and by MEMORY PURGE."""

import gc
import re
import sys
from contextlib import ExitStack
from weakref import ref

import pytest

from felixresp.config import Settings
from felixresp.server.housekeeping import full_gc
from tests.server.running import RunningServer
from tests.support.memory_store import MemoryStore
from tests.support.postgresql import store_flags
from tests.support.server_process import ServerProcess, free_port
from tests.support.waiting import until
from tests.system.test_gc_tuning import Ring

# Each process loses 5,000 frozen cycles, and has short days.
SITE = """
import gc
from felixresp.server.housekeeping import full_gc
full_gc._DAY_S = 1
rings = [[] for _ in range(5000)]
for ring in rings:
    ring.append(ring)
gc.freeze()
unfreeze = gc.unfreeze
gc.unfreeze = lambda: (rings.clear(), unfreeze())
del ring
"""


@pytest.fixture
def logged(monkeypatch):
    lines = []
    monkeypatch.setattr(full_gc, "log_line", lambda line, _level: lines.append(line))
    return lines


def frozen_cycle():
    ring = Ring()
    gc.freeze()
    return ref(ring)


def freed_counts(lines):
    return [int(n) for n in re.findall(r"collection freed (\d+)", "\n".join(lines))]


@pytest.mark.slow(everywhere=True)
def test_purge_frees_a_frozen_cycle_and_freezes_the_rest(logged, monkeypatch):
    monkeypatch.setattr(full_gc, "OBJECTS_MAX", sys.maxsize)  # pytest is large.
    with RunningServer(MemoryStore(Settings())) as running:
        lost, kept = frozen_cycle(), Ring()
        running.connect().call("MEMORY", "PURGE")

    assert lost() is None
    assert freed_counts(logged)[0] >= 1
    assert not any(each is kept for each in gc.get_objects())


@pytest.mark.parametrize("allocator", ["pymalloc", "malloc"])
def test_a_large_process_skips_it_and_says_so(logged, monkeypatch, allocator):
    monkeypatch.setattr(full_gc, "OBJECTS_MAX", 10_000)
    if allocator == "malloc":
        monkeypatch.setattr(sys, "getallocatedblocks", lambda: 0)
    lost = frozen_cycle()

    full_gc.collect_all()

    assert lost() is not None
    assert [line.partition(":")[0] for line in logged] == [
        "full garbage collection skipped"
    ]


@pytest.fixture
def start(tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(SITE)
    monkeypatch.setenv("PYTHONPATH", ":".join([str(tmp_path), *sys.path]))
    with ExitStack() as stack:
        yield lambda *flags: stack.enter_context(
            ServerProcess.start(tmp_path / "data", *flags, fork=False)
        )


def until_collected_daily(server, processes):
    until(lambda: sum(n >= 5000 for n in freed_counts(server.lines)) == processes)
    until(lambda: len(freed_counts(server.lines)) >= 2 * processes)


@pytest.mark.slow
def test_supervisor_router_and_shard_collect_daily(start):
    server = start("--shards=1", "--routers=1", f"--redirect-port={free_port()}")
    until_collected_daily(server, 3)


def test_primary_and_standby_collect_daily(start, database):
    for server in [start(*store_flags(database)) for _ in range(2)]:
        until_collected_daily(server, 1)
