"""Workers pop a job and save it with a second request, as Celery does, while the
process that they are connected to gets SIGTERM. No job may be lost."""

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, nullcontext, suppress

import pytest

from tests.shards.nodes import Node, key_in
from tests.support.postgresql import store_flags
from tests.support.server_process import ServerProcess
from tests.support.waiting import WAIT_S, until
from tests.support.wire import Lost, Refused, Wire

QUEUE, SAVED = key_in(0, 2, "jobs"), key_in(1, 2, "saved")
JOBS = {b"%d" % number for number in range(2000)}
WORKERS = 8
WORK_S = 0.1
IN_TIME_S = 0.15  # Until it connects to save, which also takes a while.

pytestmark = pytest.mark.slow


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


def work(port, blocks):
    """Until a connection fails. Returns the jobs that it was too slow to save."""
    too_slow = set()
    with suppress(*Lost, Refused), Wire(port) as popping, Wire(port) as pooled:
        while True:
            asked_s = time.monotonic()
            if blocks:
                _, job = popping.call("BRPOP", QUEUE, 0)
            else:
                job = popping.call("RPOP", QUEUE)
            time.sleep(WORK_S)
            if time.monotonic() > asked_s + IN_TIME_S:  # On a busy machine.
                too_slow.add(job)
            with nullcontext(pooled) if int(job) % 2 else Wire(port) as saving:
                saving.call("SADD", SAVED, job)
    return too_slow


def work_through(stop, port):
    with Wire(port) as client, ThreadPoolExecutor(WORKERS) as pool:
        client.call("RPUSH", QUEUE, *JOBS)
        workers = [pool.submit(work, port, number % 2) for number in range(WORKERS)]
        try:
            until(lambda: client.call("SCARD", SAVED) > 2 * WORKERS)
        finally:
            stop()
        return set().union(*(worker.result(WAIT_S) for worker in workers))


def kept_jobs(port):
    def read():
        with suppress(*Lost, Refused), Wire(port) as client:
            waiting = client.call("LRANGE", QUEUE, 0, -1)
            return {*waiting, *client.call("SMEMBERS", SAVED)}
        return None

    return until(read)


def test_one_server(tmp_path):
    with ServerProcess.start(tmp_path) as server:
        too_slow = work_through(server.terminate, server.port)

    with ServerProcess.start(tmp_path) as server:
        assert kept_jobs(server.port) | too_slow == JOBS


@pytest.mark.parametrize("stopped", ["primary", "standby"])
def test_a_primary_or_a_standby(stopped, stack, database, tmp_path):
    servers = {
        role: stack.enter_context(ServerProcess.start(tmp_path, *store_flags(database)))
        for role in ("primary", "standby")
    }
    server = servers.pop(stopped)

    too_slow = work_through(server.terminate, server.port)

    (other,) = servers.values()
    assert kept_jobs(other.port) | too_slow == JOBS


def test_a_node_whose_jobs_are_saved_in_another_shard(tmp_path):
    with Node(tmp_path, 2, routers=2) as node:
        too_slow = work_through(node.stop, node.port)

        node.start()
        assert kept_jobs(node.port) | too_slow == JOBS


def test_a_router_alone(tmp_path):
    with Node(tmp_path, 2) as node:
        router = node.children()["router 0"]

        too_slow = work_through(lambda: os.kill(router, signal.SIGTERM), node.port)

        assert kept_jobs(node.port) | too_slow == JOBS
