"""Child processes of a job behave as in any program, and leave the worker alone."""

from __future__ import annotations

import signal

import pytest

from tests.support.waiting import WAIT_S, until
from tests.worker.running import dead_letters, left, program

pytestmark = pytest.mark.slow
PROGRAM = """
import asyncio, multiprocessing, os, signal, subprocess, sys, time
from felixresp.worker import Worker

worker = Worker(sys.argv[1])
forking = multiprocessing.get_context("fork")

def pool():
    with forking.Pool(2) as children:
        assert children.map(abs, [-1, -2]) == [1, 2]

def finished_process():
    child = forking.Process(target=int)
    child.start()
    child.join()
    assert child.exitcode == 0, child.exitcode

def terminated_process():
    for _ in range(20):
        child = forking.Process(target=time.sleep, args=(20,))
        child.start()
        child.terminate()
        child.join()
        assert child.exitcode == -signal.SIGTERM, child.exitcode

def terminated_program():
    child = subprocess.Popen(["sleep", "20"], preexec_fn=os.setsid)
    child.terminate()
    assert child.wait() == -signal.SIGTERM

def bare_fork():
    child = os.fork() or sys.exit(7)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 7

def closed_stderr():
    sys.stderr.close()
    raise OSError

def work(job):
    globals()[job["do"]]()

async def work_async(job):
    work(job)

async def main():
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, worker.stop)
    await worker.run_async()

signal.signal(signal.SIGHUP, lambda *_: sys.exit(5))
worker.on("jobs")(globals()[sys.argv[2]])
worker.run() if sys.argv[3] == "run" else asyncio.run(main())
"""
JOBS = (
    "pool",
    "terminated_process",
    "finished_process",
    "terminated_program",
    "bare_fork",
    "closed_stderr",
    "pool",
)


@pytest.mark.parametrize(
    "how", [("work", "run"), ("work_async", "run"), ("work", "run_async")], ids=str
)
def test_jobs_with_child_processes(how, server, client):
    client.execute_command("XGROUP CONFIG SET jobs workers max-attempts 1")
    for name in JOBS:
        client.xadd("jobs", {"do": name})

    with program(PROGRAM, server.url, *how) as process:
        until(lambda: left(client) == (0, 0) or process.poll() is not None)
        assert left(client) == (0, 0)
        process.terminate()
        assert process.wait(WAIT_S) == 0

    assert [letter["reason"] for letter in dead_letters(client)] == ["OSError"]


def test_a_signal_handler_of_the_program_may_exit(server, client):
    with program(PROGRAM, server.url, "work", "run") as process:
        until(lambda: client.info("clients")["blocked_clients"])
        process.send_signal(signal.SIGHUP)

        assert process.wait(WAIT_S) == 5
