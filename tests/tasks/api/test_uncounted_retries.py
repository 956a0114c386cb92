"""``Retry(counts=False)``: a job that is told to wait has not failed."""

from __future__ import annotations

import asyncio
import math
import pickle
import time
from datetime import timedelta
from threading import Event

import pytest

from felixresp.tasks import JobFailed, Retry, current_job
from felixresp.tasks.execution import Delivery, Run
from tests.support.waiting import until
from tests.tasks.runs import settle


def raising(*errors):
    """Return a function that raises these in turn, and then returns "done"."""
    left = list(errors)

    def call():
        if left:
            raise left.pop(0)
        return "done"

    return call


def wait(seconds=3600):
    return Retry(seconds, counts=False)


def run_next(app):
    """Run the next job as a worker does, and return its entry ID, or None."""
    poll = "XPOLL", "default", "workers", "w", "COUNT", 1, "EXPIRED"
    if not (reply := app.server.call(*poll)):
        return None
    run = Run(app, Delivery.read("default", "default", reply[0]), Event())
    settle(run, run.call())
    return run.delivery.entry_id


def wake(app, entry_id):
    assert app.server.call("XJOB", "RUN", "default", "workers", entry_id) == entry_id


@pytest.mark.parametrize(
    ("after", "seconds"),
    [(30, 30), (1.5, 1.5), (0, 1), (-5, 1), (timedelta(milliseconds=10), 1)],
)
def test_the_delay_is_at_least_a_second(after, seconds):
    retry = pickle.loads(pickle.dumps(Retry(after, counts=False)))

    assert (retry.after, retry.counts) == (seconds, False)


@pytest.mark.parametrize("after", [None, "30", math.nan, math.inf])
def test_it_needs_a_delay(after):
    with pytest.raises(ValueError, match=r"needs a delay|pass seconds"):
        Retry(after, counts=False)


def test_it_uses_no_attempt_and_leaves_the_backoff_alone(app, worker):
    errors = wait(30), wait(30), OSError(), wait(30), wait(30), wait(30)
    task = app.task(max_attempts=2, backoff=lambda n: 100 * n, give_up_on=Retry)
    job = task(raising(*errors)).enqueue()
    heard = []
    app.on_failure(lambda _message, error, _will_retry: heard.append(type(error)))

    attempts = worker.run_until_empty()

    found = [(one.attempt, one.outcome, one.after_s) for one in attempts]
    assert found == [(1, "retry", 60), (2, "done", 250)]
    assert job.result(0) == "done"
    assert heard == [OSError]


def test_the_test_worker_ends_a_job_that_waits_for_ever(app, worker):
    app.task(raising(*[wait()] * 30)).enqueue()

    with pytest.raises(RuntimeError, match="does a task loop"):
        worker.run_until_empty(limit=20)


def test_steps_and_children_wait_too(app, worker):
    calls = []
    child = app.task(name="child", max_attempts=1)(raising(wait(10), wait(10)))
    ask = raising(wait(100), wait(100))

    @app.task(max_attempts=1)
    def parent():
        job = current_job()
        job.step("first", calls.append, "first")
        return [job.step("ask", ask), job.call("child", child.prepare())]

    job = parent.enqueue()
    attempts = worker.run_until_empty()

    assert [(one.outcome, one.after_s) for one in attempts] == [("done", 220)] * 2
    assert job.result(0) == ["done", "done"]
    assert calls == ["first"]


def test_a_step_that_only_waited_does_not_renew_the_attempts(app, worker):
    before = raising(OSError(), OSError())
    ask, after = raising(wait()), raising(OSError())

    @app.task(max_attempts=3)
    def task():
        before()
        current_job().step("ask", ask)
        after()

    task.enqueue()

    outcomes = [one.outcome for one in worker.run_until_empty()]
    assert outcomes == ["retry", "retry", "dead"]


@pytest.mark.parametrize(
    ("errors", "ending"),
    [
        ([wait(10), wait(50)], ("done", 50)),
        ([wait(10), OSError()], ("dead", 0)),
        ([wait(10), Retry(10)], ("dead", 0)),
    ],
)
def test_a_task_group_waits_if_nothing_else_has_failed(app, worker, errors, ending):
    left = list(errors)

    async def ask():
        if left:
            raise left.pop(0)

    @app.task(max_attempts=1)
    async def task():
        async with asyncio.TaskGroup() as group:
            for _ in errors:
                group.create_task(ask())

    task.enqueue()

    assert [(one.outcome, one.after_s) for one in worker.run_until_empty()] == [ending]


def test_the_job_keeps_its_key_even_from_a_higher_priority(app):
    task = app.task(raising(wait()))
    task.using(key="a").enqueue()
    first = run_next(app)
    task.using(key="a", priority=10).enqueue()

    assert run_next(app) is None
    wake(app, first)
    assert run_next(app) == first
    assert run_next(app) > first


def test_each_run_counts_for_the_rate(app):
    app.configure_queue("default", rate="2 3600000")
    app.task(raising(wait(), wait())).enqueue()

    for _ in range(2):
        wake(app, run_next(app))

    assert run_next(app) is None


def test_max_age_ends_the_wait(app):
    app.configure_queue("default", max_age_ms=3_600_000)
    job = app.task(raising(wait())).enqueue()
    entry_id = run_next(app)
    app.server.call("XGROUP", "CONFIG", "SET", "default", "workers", "max-age-ms", 1)
    until(lambda: time.time() * 1000 > int(entry_id.partition("-")[0]) + 2)
    wake(app, entry_id)
    until(lambda: run_next(app))

    with pytest.raises(JobFailed, match="JobExpired"):
        job.result(0)


def test_it_neither_opens_the_breaker_nor_resets_its_count(app):
    app.configure_queue("default", breaker="2 3600000")
    errors = OSError(), wait(), wait(), wait(), OSError()
    task = app.task(backoff=3600)(raising(*errors))
    app.enqueue_many(task.prepare() for _ in range(6))

    has_run = [bool(run_next(app)) for _ in range(6)]

    assert has_run == [True] * 5 + [False]


def test_the_first_sleep_after_it_resets_the_breakers_count(app):
    app.configure_queue("default", breaker="2 3600000")
    ask = raising(wait())

    @app.task
    def workflow():
        ask()
        current_job().sleep("pause", 3600)

    failing = app.task(backoff=3600)(raising(OSError(), OSError()))
    workflow.enqueue()
    waiting = run_next(app)
    failing.enqueue()
    run_next(app)
    wake(app, waiting)
    run_next(app)
    app.enqueue_many([failing.prepare(), failing.prepare()])

    assert run_next(app)
    assert run_next(app)
