"""A job's status agrees with its queue, and costs few round trips."""

from __future__ import annotations

import asyncio
import time
from datetime import timedelta
from unittest.mock import Mock

import pytest

from felixresp.job_format import job_id_at, result_key
from felixresp.tasks import JobFailed, ResultExpired
from felixresp.tasks.job import status
from tests.support.waiting import WAIT_S, until

HOUR = timedelta(hours=1)


def enqueue_old(task, *args):
    """Enqueue a job whose ID is a minute old."""
    call = task.prepare(*args)
    call.message.id = job_id_at(int(time.time() * 1000) - 60_000)
    (job,) = task.app.enqueue_many([call])
    return job


def statuses(job, task=None):
    """Return the status by the job's own handle, and by a new one."""
    job.refresh()
    return {job.status, (task or job.task).get_result(job.id).status}


@pytest.fixture(params=["own", "other", "partitions", "scheduled"])
def task(request, app, echo):
    """``echo``, with the options of the job. It is looked up by plain ``echo``."""
    app.configure_queue("other")
    if request.param == "partitions":
        app.configure_queue("default", partitions=3)
    if request.param == "scheduled":
        return echo.using(run_after=HOUR)
    return echo.using(queue="other") if request.param == "other" else echo


@pytest.fixture
def round_trips(app, monkeypatch):
    monkeypatch.setattr(app.server, "send", send := Mock(wraps=app.server.send))

    def count(action):
        send.reset_mock()
        action()
        return send.call_count

    return count


def test_a_redriven_job_is_pending(client, echo, task, worker):
    job = task.enqueue("fail")
    worker.run_until_empty()
    assert statuses(job, echo) == {"FAILED"}

    for stream in task.queue.streams:
        if client.exists(stream):
            client.execute_command("XDLQ REDRIVE", stream, "workers", "ALL")

    assert statuses(job, echo) == {"PENDING"}
    with pytest.raises(TimeoutError):
        job.result(0.05)


def test_a_dead_letter_is_failed_without_its_result(client, echo, task, worker):
    job = enqueue_old(task, "fail")
    worker.run_until_empty()
    assert client.delete(*client.keys(f"*{job.id}"))

    assert statuses(job, echo) == {"FAILED"}
    with pytest.raises(JobFailed, match="KeyError: 'fail'"):
        echo.get_result(job.id).result(0)


def test_a_job_that_is_gone_is_unknown(client, echo, task, worker):
    job = enqueue_old(task)
    assert statuses(job, echo) == {"PENDING"}
    worker.run_until_empty()
    assert client.delete(*client.keys(f"*{job.id}"))

    assert statuses(job, echo) == {"UNKNOWN"}
    assert job.is_finished
    with pytest.raises(ResultExpired, match="result_ttl"):
        job.result(0)
    with pytest.raises(ResultExpired):
        asyncio.run(echo.get_result(job.id).aresult())


def test_a_handle_keeps_a_success_that_it_has_read(client, echo, worker):
    job = echo.enqueue("a")
    worker.run_until_empty()
    job.refresh()
    client.delete(result_key("default", job.id))

    assert job.result(0) == "a"


def test_a_wait_ends_after_a_raw_cancel(client, echo):
    job = echo.enqueue()
    looked_up = echo.get_result(job.id)
    ((entry_id, _),) = client.xrange("default")
    client.execute_command("XJOB CANCEL default workers", entry_id)

    for handle in job, looked_up:
        with pytest.raises(ResultExpired):
            handle.result(WAIT_S)


def test_a_running_job_is_cancelled_by_a_raw_revoke(client, echo):
    job = echo.enqueue()
    ((entry_id, *_),) = client.execute_command("XPOLL default workers w CANCELLABLE")
    client.execute_command("XJOB REVOKE default workers", entry_id)
    job.refresh()

    assert job.status == "CANCELLED"


def test_a_refresh_finds_a_job_that_was_unknown(app, client, echo, worker):
    app.set_up("default")
    job = echo.get_result("order-17")
    assert job.status == "UNKNOWN"

    client.xadd("default", {"task": "echo", "id": "order-17", "args": '["a"]'})
    job.refresh()
    assert job.status == "PENDING"
    worker.run_until_empty()
    assert job.result(0) == "a"


@pytest.mark.parametrize("ends_at", range(1, 9))
def test_a_job_that_ends_during_a_refresh_is_not_gone(
    client, echo, task, worker, monkeypatch, ends_at
):
    app = task.app
    job, send, sent = enqueue_old(task), app.server.send, []

    def interfere(commands, *more):
        sent.append(commands)
        if len(sent) == ends_at:
            worker.run_until_empty()
            until(lambda: not any(map(client.xlen, task.queue.streams)))
        return send(commands, *more)

    monkeypatch.setattr(app.server, "send", interfere)

    assert echo.get_result(job.id).status in ("PENDING", "SUCCESSFUL")


@pytest.mark.parametrize("rule", ["-xjob|scan", "-xjob"])
def test_a_user_who_may_not_search_takes_no_job_for_gone(client, echo, sign_in, rule):
    job = enqueue_old(echo)
    sign_in(rule)
    client.config_resetstat()

    assert echo.get_result(job.id).status == "PENDING"
    assert "cmdstat_xrange" not in client.info("commandstats")


def test_the_round_trips_of_a_poll(app, echo, round_trips, monkeypatch):
    monkeypatch.setattr(status, "_SEARCH_EVERY_S", 50)
    young, old = echo.enqueue(), enqueue_old(echo)
    assert round_trips(young.refresh) == 1
    assert round_trips(lambda: echo.get_result(young.id)) == 1
    assert round_trips(lambda: echo.get_result(old.id)) == 2
    assert round_trips(echo.get_result(old.id).refresh) == 1

    app.configure_queue("other")
    moved = enqueue_old(echo.using(queue="other"))
    assert round_trips(echo.get_result(moved.id).refresh) == 1
    assert round_trips(lambda: echo.get_result(moved.id)) == 2
