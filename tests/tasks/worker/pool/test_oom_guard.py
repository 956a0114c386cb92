"""``--oom-guard``, in a container that is simulated by adding up the processes."""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from felixresp.tasks.worker.pool import oom_guard
from tests.support.children import has_ended
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker import sample
from tests.tasks.worker.conftest import also_preloaded, dead_letters

pytestmark = pytest.mark.slow
CONTAINER = """
import os
from felixresp.tasks.worker.pool import oom_guard

def ratio():
    (tree,) = oom_guard.process_trees([os.getpid()]).values()
    return sum(map(oom_guard._size_of, tree)) / oom_guard.usable_bytes()

oom_guard._used_ratio, oom_guard.usable_bytes = ratio, lambda: 400 << 20
"""
SHOP = """
import subprocess, sys, time
from tests.tasks.worker.sample import app
GROW = "import time; rows = b'x' * (400 << 20); time.sleep(1000)"
app.task(name="grow", max_attempts=1)(lambda: exec(GROW))

@app.task(name="convert", max_attempts=1)
def convert() -> None:
    program = subprocess.Popen([sys.executable, "-c", GROW], start_new_session=True)
    print(program.pid, file=open("programs", "a"), flush=True)
    program.wait()
"""


@also_preloaded
@pytest.mark.parametrize("task", ["grow", "convert"])
def test_only_the_job_that_fills_the_memory_fails(start, client, tmp_path, task):
    (tmp_path / "shop.py").write_text(SHOP)
    worker = start("--oom-guard", "--queues=default", app="shop", before=CONTAINER)
    healthy = sample.wait_for.enqueue("end")
    worker.pids("end.began")

    client.xadd("default", {"task": task})
    (letter,) = dead_letters(client, 1)
    (tmp_path / "end").touch()

    assert letter["reason"] == (
        "WorkerLost: the job's process was killed by --oom-guard, since the"
        " container's memory was nearly full"
    )
    assert healthy.result(WAIT_S) == 1
    assert "finds no memory limit" not in worker.log
    assert worker.stop() == 0
    if task == "convert":
        assert all(map(has_ended, worker.pids("programs")))


def test_no_process_grows_until_the_largest_has_ended(monkeypatch):
    monkeypatch.setattr(oom_guard, "_used_ratio", lambda: 1)
    seen = []

    def is_stopped():
        return ") T " in Path(f"/proc/{program.pid}/stat").read_text()

    async def kill():
        seen.append(until(is_stopped))

    with subprocess.Popen(["sleep", "1000"], start_new_session=True) as program:
        try:
            process = SimpleNamespace(kill_for_memory=kill)
            asyncio.run(oom_guard._kill_largest({program.pid: process}))

            assert seen == [True]
            until(lambda: not is_stopped())
        finally:
            program.kill()


def test_without_the_flag_a_job_may_fill_the_memory(start):
    start("--queues=default", before=CONTAINER)

    grown = sample.pid.enqueue(400).result(WAIT_S)

    assert sample.pid.enqueue().result(WAIT_S) == grown


def test_a_missing_limit_is_logged(start):
    no_limit = f"{CONTAINER}\noom_guard._used_ratio = lambda: 0"
    worker = start("--oom-guard", "--queues=default", before=no_limit)

    until(lambda: "--oom-guard finds no memory limit" in worker.log)
    assert sample.add.enqueue(1, 2).result(WAIT_S) == 3
