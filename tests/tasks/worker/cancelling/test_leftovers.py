"""A timed-out job holds its ordering key while the work that it has offloaded runs."""

from __future__ import annotations

import os
import signal

import pytest

from felixresp.tasks import JobFailed
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker.cancelling import endless, leftovers
from tests.tasks.worker.conftest import also_preloaded, dead_letters

pytestmark = pytest.mark.slow
IN_THREAD = leftovers.DYING["in_thread"]


@pytest.fixture
def start_worker(start, server):
    endless.app.url = server.url
    yield lambda *flags: start(*flags, app=leftovers.__name__)
    endless.app.close()


def enqueue_pair(worker, task):
    """Return a running job, and its key's next job, which fails if they overlap."""
    job = task.using(key="k").enqueue("a")
    successor = endless.is_alone.using(key="k").enqueue("a")
    worker.pids("a")
    return job, successor


def time_out(worker, task):
    pair = enqueue_pair(worker, task)
    (worker.directory / endless.TIME_OUT).touch()
    return pair


def start_neighbour(worker):
    beside = endless.wait_for.enqueue("end")
    worker.pids("end.began")
    return beside


@pytest.mark.parametrize("kind", leftovers.DYING)
def test_endless_work_is_killed_before_the_keys_next_job(start_worker, client, kind):
    worker = start_worker()

    _, successor = time_out(worker, leftovers.DYING[kind])

    assert successor.result(WAIT_S)
    (letter,) = dead_letters(client, 1)
    assert letter["reason"].startswith("TaskTimeout")
    assert letter["attempts"] == 1
    assert "was killed by" not in worker.log


@pytest.mark.parametrize(
    ("task", "error"),
    [
        (leftovers.has_own_timeout, "TimeoutError"),
        (leftovers.has_inner_loop, "TimeoutError"),
        (leftovers.wraps_own_timeout, "ConnectionError"),
    ],
)
def test_a_timeout_of_the_task_itself_holds_the_key_too(
    start_worker, client, task, error
):
    _, successor = time_out(start_worker(), task)

    assert successor.result(WAIT_S)
    assert dead_letters(client, 1)[0]["reason"].startswith(error)


def test_a_job_that_catches_its_timeout_stays_successful(start_worker):
    worker = start_worker()

    job, successor = time_out(worker, leftovers.catches_its_timeout)

    assert successor.result(WAIT_S)
    assert job.result(WAIT_S) is None
    assert len(worker.pids("a")) == 2


@also_preloaded
@pytest.mark.parametrize("kind", ["in_thread", "in_anyio"])
def test_the_kill_waits_for_the_other_jobs(start_worker, tmp_path, kind):
    worker = start_worker()
    beside = start_neighbour(worker)

    _, successor = time_out(worker, leftovers.DYING[kind])
    until(lambda: "recycling" in worker.log)
    assert endless.is_alone.enqueue("later").result(WAIT_S)
    (tmp_path / "end").touch()

    assert successor.result(WAIT_S)
    assert beside.result(WAIT_S) == len(worker.pids("end.began")) == 1
    assert "is lost" not in worker.log


def test_the_retry_follows_once_the_thread_has_ended(start_worker, tmp_path):
    worker = start_worker()
    start_neighbour(worker)  # It keeps the process from being killed.

    job, successor = time_out(worker, leftovers.slow_at_first)
    until(lambda: "recycling" in worker.log or "dead letter" in worker.log)
    (tmp_path / "a.end").touch()

    assert job.result(WAIT_S) is None
    assert successor.result(WAIT_S)


def test_a_job_without_a_key_is_not_held(start_worker, tmp_path):
    worker = start_worker("--concurrency=1")
    job = IN_THREAD.enqueue("a")
    (pid,) = worker.pids("a")

    (tmp_path / endless.TIME_OUT).touch()

    with pytest.raises(JobFailed, match="TaskTimeout"):
        job.result(WAIT_S)
    assert endless.is_alone.enqueue("b").result(WAIT_S)
    assert worker.pids("b") == [pid]


@pytest.mark.parametrize("end", ["drain", "crash"])
def test_a_held_job_keeps_its_outcome_if_its_process_ends(start_worker, client, end):
    worker = start_worker("--drain-timeout=0")
    start_neighbour(worker)
    _, successor = time_out(worker, IN_THREAD)
    until(lambda: "recycling" in worker.log or "BlockingIOError" in worker.log)

    if end == "drain":
        assert worker.stop() == 0
        start_worker()
    else:
        os.kill(worker.pids("a")[0], signal.SIGKILL)

    assert successor.result(WAIT_S)
    assert dead_letters(client, 1)[0]["reason"].startswith("TaskTimeout")
    assert len(worker.pids("a")) == 2


def test_a_job_that_catches_the_end_of_a_drain_holds_its_key(start_worker):
    old = start_worker("--drain-timeout=0")
    job, successor = enqueue_pair(old, leftovers.catches_its_cancellation)
    start_worker()  # It takes the successor as soon as the key is free.
    consumers = "XINFO", "CONSUMERS", "default", "workers"
    until(lambda: len(endless.app.server.call(*consumers)) == 2)

    old.process.terminate()

    assert successor.result(WAIT_S)
    assert job.result(WAIT_S) is None
