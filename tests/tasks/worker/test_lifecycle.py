"""Start and stop hooks, recycling, and what tasks notice of a shutdown."""

from __future__ import annotations

import signal

import pytest

from tests.support.children import has_ended
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker import sample
from tests.tasks.worker.conftest import also_preloaded

pytestmark = pytest.mark.slow
_APP = "from felixresp.tasks import App\napp = App()\napp.task(name='x')(lambda: 0)\n"


@also_preloaded
def test_recycling_interrupts_no_job_and_runs_the_hooks(start, tmp_path):
    worker = start("--max-jobs=3", "--queues=default")
    long = sample.wait_for.enqueue("end")
    (first,) = worker.pids("end.began")

    pids = [sample.pid.enqueue().result(WAIT_S) for _ in range(3)]
    assert sample.has_the_loop_of_the_pool.enqueue().result(WAIT_S)
    assert pids[:2] == [first, first]
    assert worker.pids("opened") == [first, pids[2]]
    (tmp_path / "end").touch()

    assert long.result(WAIT_S) == 1
    assert worker.pids("end.began") == worker.pids("closed") == [first]
    assert worker.stop() == 0
    assert worker.pids("closed") == worker.pids("opened")


@also_preloaded
def test_a_process_that_has_grown_is_recycled(start):
    start("--max-memory=200mb", "--queues=default")

    small, grown, fresh = (
        sample.pid.enqueue(mib).result(WAIT_S) for mib in (0, 200, 0)
    )

    assert small == grown != fresh
    until(lambda: has_ended(grown))


@also_preloaded
def test_tasks_learn_of_a_shutdown_and_async_ones_are_cancelled(start, client):
    patient = "from felixresp.worker import signals; signals._FORWARDED_S = 1000"
    worker = start("--drain-timeout=1000", "--queues=default", before=patient)
    polite = sample.wait_for_shutdown.enqueue()
    interrupted = sample.clean_up.enqueue("a"), sample.hidden.enqueue("b")
    worker.pids("waiting"), worker.pids("a.began"), worker.pids("b.began")

    worker.process.terminate()
    assert polite.result(WAIT_S)
    worker.process.terminate()  # As forwarded by a wrapper.
    beats = client.info("stats")["total_commands_processed"]
    until(lambda: client.info("stats")["total_commands_processed"] > beats + 20)
    assert "giving back" not in worker.log
    worker.process.send_signal(signal.SIGINT)

    assert worker.process.wait(WAIT_S) == 0
    assert worker.pids("a.cleaned") == worker.pids("b.cleaned") == worker.pids("closed")
    left = sample.app.server.call("XPOLL", "default", "workers", "next")
    assert [info[:2] for _, _, info in left] == [["attempts", 1]] * 2
    for job in interrupted:
        assert f"{job.id} attempt 1 was interrupted by the shutdown" in worker.log


@also_preloaded
def test_a_worker_whose_app_never_loads_exits(start, tmp_path):
    (tmp_path / "shop.py").write_text(f"{_APP}import time; time.sleep(1000)")

    worker = start("--start-timeout=1", app="shop")

    assert worker.process.wait(WAIT_S) == 1
    assert "--start-timeout" in worker.log


@also_preloaded
def test_a_start_hook_that_fails_ends_the_worker(start, tmp_path):
    (tmp_path / "shop.py").write_text(f"{_APP}app.on_start(lambda: 1 / 0)")

    worker = start(app="shop")

    assert worker.process.wait(WAIT_S) == 1
    assert "ZeroDivisionError" in worker.log


def test_jobs_are_logged_after_a_dictconfig(start, app, tmp_path):
    code = "import logging.config\nlogging.config.dictConfig({'version': 1})"
    (tmp_path / "shop.py").write_text(_APP + code)
    worker = start(app="shop")

    job = app.task(name="x")(lambda: 0).enqueue()

    until(lambda: f"x {job.id} attempt 1 done" in worker.log)
