"""Retries, dead letters and results."""

from __future__ import annotations

import asyncio
from datetime import timedelta
from threading import Event

import pytest

from felixresp.tasks import (
    Backoff,
    JobFailed,
    JobStatus,
    Retry,
    TaskContext,
    current_job,
)
from felixresp.tasks.errors import UnknownTask
from felixresp.tasks.execution import Delivery, Run
from tests.support.replies import as_dict
from tests.support.waiting import until
from tests.tasks.runs import settle


def fail():
    msg = "the mail server is down"
    raise OSError(msg)


def outcomes(attempts):
    return [attempt.outcome for attempt in attempts]


def poll(app):
    reply = app.server.call("XPOLL", "default", "workers", "by-hand", "COUNT", 1)
    return reply and Run(app, Delivery.read("default", "default", reply[0]), Event())


def explain(app, run):
    entry_id = run.delivery.entry_id
    return as_dict(app.server.call("XEXPLAIN", "default", "workers", entry_id))


def dead_letters(app):
    return list(map(as_dict, app.server.call("XDLQ", "LIST", "default", "workers")))


def test_by_default_a_job_is_retried_for_about_a_day(app, worker):
    job = app.task(fail).enqueue()

    attempts = worker.run_until_empty()

    assert outcomes(attempts) == ["retry"] * 39 + ["dead"]
    assert 0.8 <= attempts[1].after_s <= 1
    assert 22 < attempts[-1].after_s / 3600 < 29
    (letter,) = dead_letters(app)
    assert letter["reason"].startswith("OSError: the mail server is down\nTraceback")
    assert ", in fail\n" in letter["reason"]
    with pytest.raises(JobFailed) as failed:
        job.result(timeout=0)
    assert str(failed.value) == letter["reason"]


@pytest.mark.parametrize(
    ("backoff", "times"),
    [(5, [0, 5, 10]), (timedelta(minutes=1), [0, 60, 120]), (float, [0, 1, 3])],
)
def test_a_task_has_its_own_limit_and_backoff(app, worker, backoff, times):
    app.task(max_attempts=3, backoff=backoff)(fail).enqueue()

    assert [attempt.after_s for attempt in worker.run_until_empty()] == times


def test_a_final_exception_is_not_retried(app, worker):
    app.task(give_up_on=(KeyError, OSError))(fail).enqueue()

    assert outcomes(worker.run_until_empty()) == ["dead"]


def test_a_task_asks_for_its_retry_and_sees_its_history(app, worker):
    @app.task(give_up_on=Exception)
    async def fetch() -> str:
        if current_job().attempt == 1:
            raise Retry(30)
        return current_job().last_reason

    job = fetch.enqueue()

    assert [attempt.after_s for attempt in worker.run_until_empty()] == [0, 30]
    assert job.result(timeout=0).startswith("Retry: in 30 s")


def test_a_retry_of_days_is_not_cut_short(app):
    @app.task
    def later():
        raise Retry(timedelta(days=3))

    later.enqueue()
    run = poll(app)
    settle(run, run.call())

    enqueued_ms = int(run.delivery.entry_id.split("-")[0])
    assert explain(app, run)["until"] - enqueued_ms > 2.9 * 86_400_000


def test_a_retry_keeps_its_place_in_its_key_and_lets_other_keys_go(app, worker):
    ran = []

    @app.task
    def step(name: str):
        ran.append(name)
        if name == "ann 1" and current_job().attempt == 1:
            fail()

    for name in "ann 1", "ann 2", "ben 1":
        step.using(key=name[:3]).enqueue(name)
    worker.run_until_empty()

    assert ran == ["ann 1", "ben 1", "ann 1", "ann 2"]


def test_a_job_of_an_unknown_task_waits_without_using_an_attempt(app, client):
    app.set_up("default")
    client.xadd("default", {"task": "new"})
    run = poll(app)
    settle(run, run.refusal)
    app.task(name="new", max_attempts=1)(lambda: None)

    assert run.refusal.outcome == "postponed"
    assert run.refusal.settlement.delay_s > 0
    again = until(lambda: poll(app))
    assert (again.refusal, again.delivery.attempt) == (None, 1)


def test_after_a_day_a_job_of_an_unknown_task_is_a_dead_letter(app, client, worker):
    app.set_up("default")
    client.xadd("default", {"task": "removed"}, "1-0")

    assert outcomes(worker.run_until_empty()) == ["dead"]
    assert dead_letters(app)[0]["reason"].startswith("UnknownTask: ")


def test_a_test_fails_on_an_unknown_task(app, client, worker):
    app.set_up("default")
    client.xadd("default", {"task": "typo"})

    with pytest.raises(UnknownTask, match="typo"):
        worker.run_until_empty()


@pytest.mark.parametrize(
    ("args", "kwargs", "outcome"),
    [
        ('["ann"]', '{"language":"de"}', "postponed"),
        ('["ann",1,"de"]', "{}", "postponed"),
        ('["ann","de"]', '{"copies":2}', "postponed"),  # A parameter in the middle.
        ("[]", '{"recipient":"ann"}', "postponed"),  # A renamed one.
        ("[7]", '{"language":"de"}', "postponed"),
        ("[]", '{"copies":2}', "dead"),
        ("[7]", "{}", "dead"),
    ],
)
def test_only_a_job_with_a_new_argument_waits(app, client, args, kwargs, outcome):
    @app.task(name="send")
    def send(to: str, copies: int = 1) -> None: ...

    app.set_up("default")
    client.xadd("default", {"task": "send", "args": args, "kwargs": kwargs})
    ending = poll(app).refusal

    kind = "UnknownTask" if outcome == "postponed" else "SerializationError"
    assert ending.outcome == outcome
    assert ending.settlement.reason.startswith(f"{kind}: ".encode())


def test_a_new_worker_runs_a_job_with_a_new_argument_as_attempt_1(app, client):
    app.task(name="send", max_attempts=1)(lambda: None)
    app.set_up("default")
    client.xadd("default", {"task": "send", "kwargs": '{"language":"de"}'})
    run = poll(app)
    settle(run, run.refusal)

    del app.tasks["send"]
    app.task(name="send", max_attempts=1)(lambda language: language)

    again = until(lambda: poll(app))
    assert "'language'" in again.delivery.last_reason
    assert (again.delivery.attempt, again.call().outcome) == (1, "done")


def test_a_job_that_kills_its_workers_ends_as_a_dead_letter(app, worker):
    app.task(max_attempts=1)(fail).enqueue()
    receipt = poll(app).delivery.receipt
    app.server.call("XEXTEND", "default", "workers", 1, "IDS", 1, receipt)

    until(worker.run_until_empty)

    (letter,) = dead_letters(app)
    assert (letter["attempts"], letter["reason"][:11]) == (1, "WorkerLost:")


def test_a_redriven_job_replaces_its_failure_with_its_result(app, worker):
    answers = [OSError(), 7]

    @app.task(max_attempts=1)
    def ask() -> int:
        if isinstance(answer := answers.pop(0), OSError):
            raise answer
        return answer

    job = ask.enqueue()
    worker.run_until_empty()
    assert ask.get_result(job.id).status is JobStatus.FAILED
    app.server.call("XDLQ", "REDRIVE", "default", "workers", "ALL")
    worker.run_until_empty()

    assert job.result(timeout=0) == 7


def test_finished_jobs_and_results_go_away(app, client, worker):
    app.task(result_ttl=0.01)(lambda: 1).enqueue()
    worker.run_until_empty()

    until(lambda: client.keys() == ["default"] and not client.xlen("default"))


def test_a_backoff_takes_timedeltas():
    backoff = Backoff(timedelta(minutes=5), maximum=timedelta(hours=1), jitter=0)

    assert [backoff(attempt) for attempt in (1, 2, 5, 5000)] == [300, 600, 3600, 3600]


@pytest.mark.parametrize("timeout", [0.01, timedelta(milliseconds=10)])
def test_waiting_for_a_result_ends(app, timeout):
    job = app.task(name="kept")(fail).enqueue()

    with pytest.raises(TimeoutError, match=job.id):
        job.result(timeout)
    with pytest.raises(TimeoutError, match=job.id):
        asyncio.run(job.aresult(timeout))
    with pytest.raises(ValueError, match="keeps no results"):
        app.task(result_ttl=0)(fail).enqueue().result()


def test_delayed_jobs_run_in_the_order_of_their_times(app, worker):
    @app.task
    def remind(again: bool = False):
        if again:
            remind.using(run_after=timedelta(hours=2)).enqueue()

    remind.using(run_after=timedelta(hours=2)).enqueue()
    remind.using(run_after=timedelta(hours=1)).enqueue(again=True)
    remind.using(run_after=timedelta(hours=4)).enqueue()

    attempts = asyncio.run(worker.arun_until_empty())

    assert [round(attempt.after_s / 3600) for attempt in attempts] == [1, 2, 3, 4]


def test_a_task_that_enqueues_itself_does_not_hang_a_test(app, worker):
    @app.task
    def again():
        again.enqueue()

    again.enqueue()

    with pytest.raises(RuntimeError, match="after 5 attempts"):
        worker.run_until_empty(limit=5)


def test_a_task_is_called_with_a_job_made_by_hand(app):
    attempt = app.task(lambda: current_job().attempt)

    with TaskContext(attempt=3):
        assert attempt() == 3
    assert attempt() == 1
