"""Cancelling and killing jobs that a worker is running."""

from __future__ import annotations

import os
import re
import shlex
import signal
from contextlib import closing

import pytest

from felixresp.cli.jobs import command, killing
from felixresp.tasks import JobStatus
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker.cancelling import endless
from tests.tasks.worker.conftest import also_preloaded

pytestmark = pytest.mark.slow


@pytest.fixture
def worker(start, server):
    endless.app.url = server.url
    yield start("--concurrency=20", app=endless.__name__)
    endless.app.close()


def entry_ids(state):
    scan = "XJOB", "SCAN", "default", "workers", state, 0, "JUSTID"
    return endless.app.server.call(*scan)[1]


def status(job):
    return job.task.get_result(job.id).status


def kill(worker, tasks):
    """Return the killed jobs, and the next job of the key of each."""
    jobs, successors = [], []
    for task in tasks:
        jobs.append(task.using(key=task.name).enqueue(task.name))
        successors.append(endless.is_alone.using(key=task.name).enqueue(task.name))
        worker.pids(task.name)
    assert all(job.cancel(any_state=True) for job in jobs)
    for id_ in entry_ids("cancelling"):
        assert endless.app.server.call("XJOB", "KILL", "default", "workers", id_)
    return jobs, successors


def test_a_cancelled_job_keeps_its_key_and_stays_cancelled(worker, tmp_path):
    first, second = (endless.wait_for.using(key="k").enqueue(name) for name in "ab")
    worker.pids("a.began")

    assert first.cancel(any_state=True)
    assert status(first) is JobStatus.CANCELLED
    assert endless.is_alone.enqueue("later").result(WAIT_S)
    assert len(entry_ids("cancelling")) == len(entry_ids("waiting")) == 1
    for name in "ab":
        (tmp_path / name).touch()

    assert second.result(WAIT_S) == 1
    assert status(first) is JobStatus.CANCELLED
    assert "is lost" not in worker.log


@also_preloaded
def test_a_kill_ends_the_code_and_spares_the_neighbour(worker, tmp_path):
    beside = endless.wait_for.enqueue("end")
    worker.pids("end.began")
    tasks = endless.isolated, endless.in_c, endless.awaiting, endless.stubborn

    jobs, successors = kill(worker, [*tasks, endless.blocking])

    assert all(job.result(WAIT_S) for job in successors)
    (tmp_path / "end").touch()
    assert beside.result(WAIT_S) == len(worker.pids("end.began")) == 1
    assert set(map(status, jobs)) == {JobStatus.CANCELLED}
    assert not (tmp_path / "failed").exists()


@also_preloaded
def test_threads_and_subprocesses_are_killed_after_the_neighbours(worker, tmp_path):
    beside = endless.wait_for.enqueue("end")
    worker.pids("end.began")
    tasks = [endless.shared, endless.in_thread, endless.stubborn_in_thread]
    tasks += endless.in_own_executor, endless.in_subprocess, endless.in_inner_loop

    _, successors = kill(worker, tasks)

    until(lambda: "recycling" in worker.log)
    assert endless.is_alone.enqueue("later").result(WAIT_S)
    assert len(entry_ids("cancelling")) == len(tasks)
    (tmp_path / "end").touch()
    assert all(job.result(WAIT_S) for job in successors)
    assert beside.result(WAIT_S) == len(worker.pids("end.began")) == 1


def test_a_kill_without_neighbours_ends_all_threads(worker):
    _, (successor,) = kill(worker, [endless.past_the_loop])

    assert successor.result(WAIT_S)


@pytest.mark.parametrize("task", [endless.times_out, endless.stops_at_a_step])
def test_a_timeout_kills_the_thread_of_a_cancelled_job(worker, task, tmp_path):
    job = task.using(key="k").enqueue("a")
    successor = endless.is_alone.using(key="k").enqueue("a")
    worker.pids("a")

    assert job.cancel(any_state=True)
    (tmp_path / endless.TIME_OUT).touch()

    assert successor.result(WAIT_S)


def test_a_cancelled_job_that_times_out_cleanly_spares_its_process(worker, tmp_path):
    job = endless.times_out_cleanly.using(key="k").enqueue("a")
    successor = endless.is_alone.using(key="k").enqueue("a")
    (pid,) = worker.pids("a")

    assert job.cancel(any_state=True)
    (tmp_path / endless.TIME_OUT).touch()

    assert successor.result(WAIT_S)
    assert worker.pids("a") == [pid, pid]


def test_a_cancelled_job_is_not_blamed_for_a_slow_loop(worker, tmp_path):
    beside = endless.delays_the_loop.enqueue("go")
    job = endless.ignores_timeout.enqueue("a")
    worker.pids("a")
    assert job.cancel(any_state=True)
    (tmp_path / endless.TIME_OUT).touch()
    until(lambda: "recycling" in worker.log)

    (tmp_path / "go").touch()

    beside.result(WAIT_S)
    assert len(worker.pids("go.began")) == 1


@also_preloaded
def test_a_killed_job_keeps_its_key_until_its_subprocess_has_exited(worker, start):
    job = endless.in_popen.using(key="k").enqueue("a")
    successor = endless.is_alone.using(key="k").enqueue("a")
    worker.pids("a")
    start(app=endless.__name__)  # It takes the successor as soon as the key is free.
    consumers = "XINFO", "CONSUMERS", "default", "workers"
    until(lambda: len(endless.app.server.call(*consumers)) == 2)

    assert job.cancel(any_state=True)
    (id_,) = entry_ids("cancelling")
    assert endless.app.server.call("XJOB", "KILL", "default", "workers", id_)

    assert successor.result(WAIT_S)


@also_preloaded
def test_a_drain_ends_the_subprocess_of_a_cancelled_job(start, server):
    endless.app.url = server.url
    old = start("--drain-timeout=2", app=endless.__name__)
    with closing(endless.app):
        job = endless.in_subprocess.using(key="k").enqueue("a")
        successor = endless.is_alone.using(key="k").enqueue("a")
        old.pids("a")
        assert job.cancel(any_state=True)

        old.process.terminate()
        start(app=endless.__name__)

        assert successor.result(WAIT_S)


def test_a_crash_does_not_start_a_cancelled_job_again(worker, tmp_path):
    cancelled, beside = map(endless.wait_for.enqueue, "ab")
    (pid,) = {*worker.pids("a.began"), *worker.pids("b.began")}

    cancelled.cancel(any_state=True)
    os.kill(pid, signal.SIGKILL)
    until(lambda: not entry_ids("cancelling"))
    (tmp_path / "b").touch()

    assert beside.result(WAIT_S) == len(worker.pids("a.began")) == 1


def test_a_parent_goes_on_while_its_child_is_cancelling(worker, client):
    parent = endless.has_failed_child.enqueue("a")
    worker.pids("a.began")
    ((_, fields),) = client.xrevrange("default", count=1)

    assert endless.wait_for.get_result(fields["id"]).cancel(any_state=True)

    assert parent.result(WAIT_S) is True
    assert len(entry_ids("cancelling")) == 1


def test_the_command_kills_or_names_the_jobs_that_it_waits_for(
    worker, server, monkeypatch, capsys
):
    def cancel_and_kill(job, wait_s):
        monkeypatch.setattr(killing, "WAIT_MS", wait_s * 1000)
        return command.run(["cancel", "default", job.id, "--kill", "--yes", server.url])

    alone = endless.isolated.enqueue("a")
    first, second = map(endless.shared.enqueue, "bc")
    for name in "abc":
        worker.pids(name)

    assert cancel_and_kill(alone, WAIT_S) == 0
    assert endless.is_alone.enqueue("a").result(WAIT_S)
    assert cancel_and_kill(first, 0) == 1
    (named,) = re.findall(r"shared\(.(.).\)", capsys.readouterr().err)
    assert named == "c"
    assert cancel_and_kill(second, WAIT_S) == 0
    assert all(endless.is_alone.enqueue(name).result(WAIT_S) for name in "bc")
    assert set(map(status, (alone, first, second))) == {JobStatus.CANCELLED}


def test_a_cancel_prints_the_command_that_kills_a_child(worker, server, capsys):
    parent = endless.has_failed_child.enqueue("a")
    worker.pids("a.began")
    until(lambda: entry_ids("suspended"))

    assert command.run(["cancel", "default", parent.id, "--yes", server.url]) == 0

    (hint,) = re.findall("felixresp jobs (.*)", capsys.readouterr().out)
    assert str(server.port) in hint
    assert len(entry_ids("cancelling")) == 1
    assert command.run([*shlex.split(hint), "--yes"]) == 0
    assert not entry_ids("cancelling")
