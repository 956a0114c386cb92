"""A prefetched job starts soon, or returns to the queue without losing an attempt."""

import os
import signal

import pytest

from felixresp.tasks.prefetch.count import WAITING_MAX
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker.prefetch.conftest import SLOTS, WARM_UP, numbered
from tests.tasks.worker.prefetch.short import coroutine, hasty, plain, timed

pytestmark = pytest.mark.slow

# All jobs are quick and stay so, and the slow check for frozen processes never runs.
ONE_AT_A_TIME = """
from felixresp.tasks.worker.pool import quick_jobs
quick_jobs._QUICK_S = quick_jobs._LONG_S = supervisor._CHECK_S = 1000
quick_jobs._ENDED_MIN = 0
"""
all_kinds = pytest.mark.parametrize(
    "task", [plain, coroutine, timed], ids=["def", "async", "timeout"]
)
both_kinds = pytest.mark.parametrize("task", [plain, coroutine], ids=["def", "async"])


@both_kinds
def test_jobs_behind_slow_ones_go_to_an_idle_worker(backlog, task):
    names = numbered(500)
    backlog.add(task, WARM_UP + ["hang"] * SLOTS + names)
    first = backlog.start()
    assert 0 < backlog.wait_until_stuck("hang", left=SLOTS + 500) <= WAITING_MAX

    backlog.move_clock()
    until(lambda: len(backlog.held()) == SLOTS)
    assert backlog.attempts_given_back() == {0}
    assert not set(names) & set(backlog.starts())

    backlog.start("--no-prefetch")
    until(lambda: set(names) <= set(backlog.starts()))
    assert first.process.poll() is None


@pytest.mark.parametrize("task", [plain, timed], ids=["shared", "isolated"])
@pytest.mark.parametrize("how", ["freeze", "gil"])
def test_a_frozen_process_loses_its_waiting_jobs(backlog, client, tmp_path, task, how):
    os.mkfifo(tmp_path / "fifo")
    names = numbered(500)
    backlog.add(task, [*WARM_UP, how, *names])
    worker = backlog.start("--concurrency=2", before=ONE_AT_A_TIME)
    until(lambda: how in backlog.starts())
    until(lambda: len(backlog.held()) > 2)

    backlog.move_clock()
    backlog.start("--no-prefetch")
    until(lambda: client.xlen("default") == 1)
    if how == "freeze":
        os.kill(int((tmp_path / "pid").read_text()), signal.SIGCONT)
    else:
        (tmp_path / "fifo").write_text("")
    backlog.wait_until_done()
    assert worker.stop() == 0

    assert sorted(backlog.starts()) == sorted([*WARM_UP, how, *names])


@both_kinds
def test_a_cancelled_job_that_waits_does_not_start(backlog, task):
    jobs = backlog.add(task, WARM_UP + ["gate"] * SLOTS + numbered(500))
    worker = backlog.start()
    assert backlog.wait_until_stuck("gate", left=SLOTS + 500) > 0

    first_waiting = jobs[len(WARM_UP) + SLOTS]
    assert first_waiting.cancel(any_state=True)
    until(lambda: f"job {first_waiting.id!r} is cancelled" in worker.log)
    backlog.open_gate()
    backlog.wait_until_done()

    assert {*numbered(500)} - {*backlog.starts()} == {"n0"}


@both_kinds
def test_a_shutdown_returns_the_waiting_jobs_at_once(backlog, task):
    backlog.add(task, WARM_UP + ["gate"] * SLOTS + numbered(500))
    worker = backlog.start()
    assert backlog.wait_until_stuck("gate", left=SLOTS + 500) > 0

    worker.process.terminate()
    until(lambda: len(backlog.held()) == SLOTS)
    backlog.open_gate()

    assert worker.process.wait(WAIT_S) == 0
    assert backlog.attempts_given_back() == {0}
    assert sorted(backlog.starts()) == WARM_UP + ["gate"] * SLOTS


@pytest.mark.parametrize("why", ["late", "shutdown"])
def test_a_returned_job_absorbs_a_duplicate_and_can_be_cancelled(backlog, why):
    backlog.add(plain, WARM_UP + ["hang"] * SLOTS)
    unique = plain.using(unique="report")
    job = unique.enqueue("unique")
    backlog.add(plain, numbered(500))
    worker = backlog.start()
    assert backlog.wait_until_stuck("hang", left=SLOTS + 501) > 0

    if why == "late":
        backlog.move_clock()
    else:
        worker.process.terminate()
    until(lambda: len(backlog.held()) == SLOTS)

    assert unique.enqueue("unique").id == job.id
    assert job.cancel()


def test_a_job_that_a_shutdown_has_interrupted_is_not_cancelled(backlog):
    (job,) = backlog.add(plain, ["hang"])
    worker = backlog.start("--drain-timeout=0")
    until(backlog.starts)
    worker.stop()

    assert (job.state(), job.cancel()) == ("waiting", False)


def test_a_job_that_waits_for_its_restart_is_not_cancelled(backlog):
    jobs = backlog.add(plain, ["hang"] * 2)
    no_isolated_process = (
        "from felixresp.tasks.worker.pool import Pool\n"
        "Pool._needs_isolated_process = lambda *_: False"
    )
    worker = backlog.start(before=no_isolated_process)
    until(lambda: len(backlog.starts()) == 2)
    backlog.add(plain, ["crash"])
    until(lambda: "starts again" in worker.log)
    assert worker.stop() == 0

    assert [(job.state(), job.cancel()) for job in jobs] == [("waiting", False)] * 2


@all_kinds
def test_a_shutdown_in_a_backlog_repeats_no_job(backlog, task):
    names = numbered(3000)
    backlog.add(task, names)
    first = backlog.start()
    until(lambda: len(backlog.starts()) > len(WARM_UP))
    assert first.stop() == 0
    assert not backlog.held()

    second = backlog.start()
    backlog.wait_until_done()

    assert sorted(backlog.starts()) == sorted(names)
    assert "attempt 2" not in second.log


@pytest.mark.parametrize(
    ("task", "name", "reason"),
    [
        (hasty, "hang", "TaskTimeout"),
        (timed, "crash", "WorkerLost"),
        (timed, "bomb", "WorkerLost"),
        (plain, "crash", "WorkerLost"),
        (plain, "bomb", "WorkerLost"),
    ],
    ids=["timeout", "crash", "crash in decoding", "shared", "shared, in decoding"],
)
def test_the_end_of_a_process_fails_only_its_cause(backlog, client, task, name, reason):
    names = numbered(500)
    jobs = backlog.add(task, [*WARM_UP, name, *names])
    worker = backlog.start()

    until(lambda: client.xlen("default") == 1)
    until(lambda: reason in worker.log)

    failures = [line for line in worker.log.splitlines() if " failed" in line]
    assert all(jobs[len(WARM_UP)].id in line for line in failures)
    assert "attempt 2 done" not in worker.log
    repeats = len([one for one in backlog.starts() if one in names]) - len(names)
    # A job that runs beside the cause, or beside its decoding, starts again.
    assert repeats <= (SLOTS if task is plain else int(name == "bomb"))


def test_jobs_behind_a_long_one_move_to_another_process(backlog, client):
    backlog.add(timed, WARM_UP + ["hang"] + ["b"] * 500)
    real_clock = "import time; short_jobs.time = time; short_jobs.WAIT_MAX_S = 1000"
    backlog.start("--concurrency=2", "--queues=default", before=real_clock)

    until(lambda: client.xlen("default") == 1)

    assert backlog.starts().count("b") == 500


def test_jobs_wait_in_isolated_processes(backlog):
    backlog.add(timed, WARM_UP + ["hang"] * 500)
    backlog.start("--concurrency=2")

    assert backlog.wait_until_stuck("hang", left=500, slots=2) > 0


def test_shared_and_isolated_jobs_together_keep_to_the_slots(backlog):
    for _ in range(6):
        backlog.add(plain, ["a"] * 50)
        backlog.add(timed, ["a"] * 50)
    for _ in range(50):
        backlog.add(plain, ["hang"] * 4)
        backlog.add(timed, ["hang"])
    backlog.start("--concurrency=3")
    until(lambda: backlog.starts().count("hang") >= 3)

    backlog.move_clock()
    until(lambda: len(backlog.held()) == 3)
    assert backlog.starts().count("hang") == 3
