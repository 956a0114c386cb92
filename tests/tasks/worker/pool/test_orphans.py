"""A worker that is process 1 reaps orphans, and takes no exit status from others."""

import os
import runpy
import signal
import subprocess
import sys

import pytest

from tests.support.children import children
from tests.support.needs import PID_NAMESPACE, needs
from tests.support.repository import ROOT
from tests.support.server_process import environment
from tests.support.waiting import WAIT_S, until

SOURCE = """
import subprocess
from felixresp.tasks import App
app = App({url!r})
@app.task(name="leave")
def leave() -> int:
    return subprocess.call("(sleep 0.1 & setsid sleep 0.1 &); exit 7", shell=True)
"""
AWAITED = """
import os, subprocess
from felixresp.system.orphans import reap_orphans
child = subprocess.Popen("exit 7", shell=True)
os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
reap_orphans(lambda pid: pid == child.pid)
raise SystemExit(child.wait())
"""


def test_an_awaited_child_keeps_its_exit_status():
    assert subprocess.call([sys.executable, "-c", AWAITED], timeout=WAIT_S) == 7


@pytest.mark.slow
@needs("user namespaces")
@pytest.mark.usefixtures("client")
@pytest.mark.parametrize("flags", [[], ["--preload"]])
def test_programs_that_tasks_leave_behind_are_reaped(server, tmp_path, flags):
    source, log = tmp_path / "jobs.py", tmp_path / "log"
    source.write_text(SOURCE.format(url=server.url))
    jobs = runpy.run_path(str(source))
    command = *PID_NAMESPACE, sys.executable, "-m", "felixresp", "worker", "jobs"
    env = environment() | {"PYTHONPATH": str(ROOT)}
    with log.open("w") as file:
        outer = subprocess.Popen([*command, *flags], cwd=tmp_path, env=env, stderr=file)
    try:
        for job in [jobs["leave"].enqueue() for _ in range(10)]:
            assert job.result(WAIT_S) == 7
        (worker,) = children(outer.pid)
        until(lambda: len(children(worker)) == 1 + len(flags))

        for child in children(worker):
            os.kill(child, signal.SIGKILL)
        until(lambda: "was killed by signal 9" in log.read_text())
    finally:
        outer.kill()
        outer.wait(WAIT_S)
        jobs["app"].close()
