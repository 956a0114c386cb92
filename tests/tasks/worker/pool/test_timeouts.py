"""Tasks that hang or end their process, and the jobs beside them."""

from __future__ import annotations

import signal

import pytest

from tests.support.children import has_ended
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker import sample
from tests.tasks.worker.conftest import also_preloaded, dead_letters

TIMEOUT = "TaskTimeout: the task ran longer than its timeout of 0.5 s\n"


@pytest.mark.slow
@also_preloaded
def test_a_timeout_disturbs_no_other_job(start, client, tmp_path):
    worker = start("--queues=default")
    beside = sample.wait_for.enqueue("end")
    worker.pids("end.began")
    hanging = (
        sample.hang_in_await,
        sample.hang_in_sleep,
        sample.hang_in_c,
        sample.block_the_loop,
        sample.ignore_cancellation,
    )

    jobs = [task.enqueue() for task in hanging] + [sample.hang_hidden.enqueue("a")]
    reasons = [one["reason"] for one in dead_letters(client, len(jobs))]
    (tmp_path / "end").touch()

    assert beside.result(WAIT_S) == 1
    assert len(worker.pids("end.began")) == 1
    assert all(reason.startswith(TIMEOUT) for reason in reasons)
    for name in "hang_in_await", "hang_in_sleep", "block_the_loop":
        assert f"in {name}" in "".join(reasons)
    for job in jobs:  # A run hook has seen each.
        assert (tmp_path / f"{job.id}.TaskTimeout").exists()
    assert (tmp_path / "a.cleaned").exists()
    until(lambda: has_ended(worker.pids("program")[0]))


@pytest.mark.slow
@also_preloaded
def test_a_crash_costs_no_other_job_an_attempt(start, client, tmp_path):
    worker = start("--queues=default")
    names = ["a", "b"]
    healthy = [sample.wait_for.enqueue(name) for name in names]
    crashing = sample.crash_beside.enqueue(names)

    (letter,) = dead_letters(client, 1)
    for name in names:
        (tmp_path / name).touch()

    assert letter["attempts"] == 2
    assert letter["reason"] == "WorkerLost: the job's process exited with status 7"
    assert len(worker.pids(f"{crashing.id}.WorkerLost")) == 2
    assert [job.result(WAIT_S) for job in healthy] == [1, 1]
    assert [len(worker.pids(f"{name}.began")) for name in names] == [2, 2]
    for job in healthy:
        assert f"{job.id} attempt 1 starts again: its process exited" in worker.log
    assert sample.add.enqueue(1, 2).result(WAIT_S) == 3


@pytest.mark.slow
def test_an_app_that_loads_only_once_runs_jobs_with_a_timeout(start, client, tmp_path):
    (tmp_path / "shop.py").write_text(
        "import fcntl\n"
        "fcntl.flock(lock := open('lock', 'w'), fcntl.LOCK_EX | fcntl.LOCK_NB)\n"
        "from tests.tasks.worker.sample import app"
    )
    worker = start("--queues=default", app="shop")
    before = sample.wait_for.enqueue("a")
    worker.pids("a.began")
    sample.hang_in_sleep.enqueue()
    until(lambda: "wait for an idle process" in worker.log)
    (tmp_path / "a").touch()
    worker.pids("program")
    after = sample.wait_for.enqueue("b")

    (letter,) = dead_letters(client, 1)
    (tmp_path / "b").touch()

    assert letter["reason"].startswith(TIMEOUT)
    assert before.result(WAIT_S) == after.result(WAIT_S) == 1
    assert len(worker.pids("a.began") + worker.pids("b.began")) == 2


@pytest.mark.slow
@also_preloaded
def test_nothing_leaks_from_the_worker_or_a_job_to_the_next(start):
    start("--concurrency=1", "--queues=default")
    tasks = [sample.swap_tenant, sample.aswap_tenant] * 2

    assert [task.enqueue("ann").result(WAIT_S) for task in tasks] == [""] * 4
    assert sample.terminate_a_program.enqueue().result(WAIT_S) == -signal.SIGTERM


def test_a_job_within_its_timeout_is_not_overdue(app):
    app.task(name="long", timeout=3600)(lambda: None)
    app.task(name="short", timeout=1)(lambda: None)

    app.set_up("default")

    get = "XGROUP", "CONFIG", "GET", "default", "workers", "overdue-ms"
    assert app.server.call(*get) == ["overdue-ms", "3660000"]


@pytest.mark.slow
def test_an_async_jobs_arguments_are_freed_without_a_collection(
    start, client, tmp_path
):
    (tmp_path / "shop.py").write_text(
        "import gc, weakref\n"
        "from felixresp.tasks import App\n"
        "app, alive = App(), weakref.WeakValueDictionary()\n"
        "@app.task(name='ship')\n"
        "async def ship(number: int, items: set[int]) -> None:\n"
        "    gc.disable()\n"
        "    alive[number] = items\n"
        "    print(len(alive), file=open('alive', 'a'), flush=True)\n"
    )
    worker = start("--concurrency=1", "--no-prefetch", app="shop")

    for number in range(20):
        client.xadd("default", {"task": "ship", "args": f"[{number}, [1]]"})
    until(lambda: len(worker.pids("alive")) == 20)

    assert max(worker.pids("alive")) <= 2
