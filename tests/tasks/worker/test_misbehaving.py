"""What a job leaves behind, or its hooks do, changes no outcome."""

from __future__ import annotations

import pytest

from tests.support.waiting import WAIT_S
from tests.tasks.worker import misbehaving
from tests.tasks.worker.conftest import also_preloaded, dead_letters

pytestmark = pytest.mark.slow(everywhere=True)


@pytest.fixture
def worker(start, server):
    misbehaving.app.url = server.url
    yield start(app=misbehaving.__name__)
    misbehaving.app.close()


@pytest.mark.slow
def test_a_failure_hook_has_its_own_time(worker, client):
    jobs = misbehaving.fail_slowly.enqueue(), misbehaving.time_out_slowly.enqueue()

    reasons = sorted(letter["reason"] for letter in dead_letters(client, 2))

    assert [one.split()[0] for one in reasons] == ["TaskTimeout:", "ValueError"]
    for job in jobs:
        assert worker.pids(f"{job.id}.alerting") == worker.pids(f"{job.id}.alerted")


@also_preloaded
def test_a_failure_hook_that_crashes_changes_no_outcome(worker, client):
    misbehaving.fail_and_crash.enqueue()

    (letter,) = dead_letters(client, 1)

    assert letter["reason"].startswith("KeyError")
    assert len(worker.pids("ran")) == 1
    assert "attempt 1 failed (dead)" in worker.log


@pytest.mark.slow
@pytest.mark.usefixtures("worker")
def test_threads_that_timeouts_leave_behind_starve_no_job(client):
    first = misbehaving.use_a_thread.enqueue().result(WAIT_S)

    misbehaving.app.enqueue_many(
        [misbehaving.leave_a_thread.prepare() for _ in range(8)]
    )
    dead_letters(client, 8)

    assert misbehaving.use_a_thread.enqueue().result(WAIT_S) != first


@pytest.mark.slow
@pytest.mark.usefixtures("worker")
def test_a_loop_that_is_blocked_by_another_jobs_subtask_costs_no_time():
    calls = misbehaving.outwait_the_blocker, misbehaving.block_in_a_subtask

    jobs = misbehaving.app.enqueue_many([task.prepare() for task in calls])

    assert [job.result(WAIT_S) for job in jobs] == [None, None]


@pytest.mark.slow
@pytest.mark.usefixtures("worker")
def test_each_job_has_its_own_decimal_context():
    seen = [misbehaving.swap_precision.enqueue(3).result(WAIT_S) for _ in range(2)]

    assert seen == [20, 20]


@pytest.mark.slow
def test_few_descriptors_limit_the_processes_and_a_drain_starts_no_job(start, server):
    misbehaving.app.url = server.url
    few = "import os; s = os.sysconf; os.sysconf = lambda n: 6 if 'OPEN' in n else s(n)"
    misbehaving.app.enqueue_many(
        [misbehaving.wait_for_shutdown.prepare() for _ in range(3)]
    )
    worker = start(app=misbehaving.__name__, before=few)
    worker.pids("waiting")

    assert worker.stop() == 0

    assert "ulimit -n" in worker.log
    assert len(worker.pids("waiting")) == 1
    left = misbehaving.app.server.call("XPOLL", "default", "workers", "next")
    assert [info[:2] for _, _, info in left] == [["attempts", 1]] * 2
    misbehaving.app.close()
