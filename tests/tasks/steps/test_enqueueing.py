"""A step may return the jobs that it has enqueued."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass
from datetime import date, timedelta
from functools import partial
from threading import Event
from typing import Any

import pytest

from felixresp.cli import main
from felixresp.job_format import result_key
from felixresp.tasks import App, Job, SerializationError, StepError, current_job
from felixresp.tasks.execution import Delivery, Run

HOUR = timedelta(hours=1)
DATE = date(2030, 1, 2)


@dataclass
class Started:
    job: Job[int]


@pytest.fixture
def double(app):
    app.configure_queue("other")

    @app.task(name="double", queue="numbers")
    def double(n: int) -> int:
        return 2 * n

    return double


@pytest.fixture
def results(run):
    """Run a step before a sleep, and return its result in each of the two runs."""

    def results(function, *args):
        seen = []

        def flow(_):
            seen.append(current_job().step("start", function, *args))
            current_job().sleep("pause", HOUR)

        assert run(flow) == ["done"]
        return seen

    return results


@pytest.fixture
def replayed(app):
    """Return the result of a step in a later run. No other job has run by then."""

    def replayed(function, *args):
        seen = []

        @app.task(name="flow")
        def flow() -> None:
            seen.append(current_job().step("start", function, *args))

        flow.enqueue()
        (entry,) = app.server.call("XPOLL", "default", "workers", "w")
        delivery = Delivery.read("default", "default", entry)
        for _ in range(2):
            ending = Run(app, delivery, Event()).call()
        app.server.send(ending.settlement.commands(delivery))
        _, later = seen
        return later

    return replayed


@pytest.fixture
def refusal(app, worker):
    def refusal(function, *args):
        flow = app.task(name="flow")(lambda: current_job().step("s", function, *args))
        flow.enqueue()
        (error,) = [one.error for one in worker.run_until_empty() if one.error]
        assert isinstance(error, StepError)
        return str(error)

    return refusal


@pytest.mark.parametrize("way", range(6))
def test_each_run_gets_the_one_job(double, results, queues, way):
    def annotated(n: int) -> Job[int]:
        return double.enqueue(n)

    def optional(n: int) -> Job[Started] | None:
        return double.enqueue(n)

    ways = double.enqueue, double.using(run_after=HOUR, unique="u").enqueue, annotated
    ways += optional, partial(double.enqueue), lambda n: double.enqueue(n)  # noqa: PLW0108

    first, later = results(ways[way], 21)

    assert (first.id, first.status, first.task) == (later.id, later.status, double)
    assert (later.result(0), queues.added("numbers")) == (42, 1)


def test_async_steps(app, double, run, queues):
    seen = []

    async def flow(_):
        job = current_job()
        one = await job.astep("one", double.aenqueue, 1)
        many = await job.astep("many", app.aenqueue_many, [double.prepare(2)])
        seen.append([one, *many])
        await job.asleep("pause", HOUR)

    assert run(flow) == ["done"]
    assert [[job.result(0) for job in jobs] for jobs in seen] == [[2, 4]] * 2
    assert queues.added("numbers") == 2


def test_many_jobs(app, double, results):
    named = double.using(once="a")
    calls = [double.prepare(1), named.prepare(2), named.prepare(3)]

    for jobs in results(app.enqueue_many, calls):
        assert [job.result(0) for job in jobs] == [2, 4, 4]
        assert [job.is_repeat for job in jobs] == [False, False, True]


@pytest.mark.parametrize(
    "hint", [Any, tuple, tuple[date, dict[str, Job[int]]], Sequence[object]]
)
def test_a_job_among_other_values(double, results, hint):
    def start():
        return DATE, {"job": double.enqueue(1)}

    start.__annotations__ = {"return": hint}

    for on, jobs in results(start):
        assert (on, jobs["job"].result(0)) == (DATE, 2)


@pytest.mark.parametrize("queue", ["numbers", "other"])
def test_a_later_handle_needs_no_search(app, client, double, replayed, queue):
    app.configure_queue(queue, partitions=4)

    job = replayed(double.using(queue=queue).enqueue, 1)
    client.config_resetstat()

    assert (job.state(), job.task.queue_name) == ("waiting", queue)
    assert client.info("commandstats").keys() == {
        "cmdstat_config|resetstat",
        "cmdstat_xjob|get",
    }
    assert job.cancel(any_state=True)


def test_a_later_handle_has_the_name(app, double, replayed):
    app.configure_queue("numbers", partitions=4)

    job = replayed(double.using(once="a", run_after=HOUR).enqueue, 1)

    with pytest.raises(ValueError, match="is scheduled"):
        job.free_name()
    assert (job.cancel(), job.free_name(), double.find("a")) == (True, True, None)


def test_a_later_handle_takes_a_signal(app, worker, replayed):
    @app.task(queue="orders", partitions=4)
    def order() -> int:
        return current_job().wait_for("paid", int, timeout=HOUR)

    job = replayed(order.enqueue)
    job.signal("paid", 7)
    worker.run_until_empty()

    assert job.result(0) == 7


def test_a_job_that_was_looked_up_in_another_queue(double, replayed):
    job_id = double.using(queue="other").enqueue(1).id

    assert replayed(double.get_result, job_id).state() == "waiting"


@pytest.fixture
def waiting(app, double, worker):
    """A workflow that has enqueued a job, and waits for the signal ``go``."""

    @app.task(name="flow", max_attempts=2)
    def flow() -> str:
        job = current_job().step("start", double.using(once="a").enqueue, 1)
        current_job().wait_for("go", int, timeout=HOUR)
        return job.id

    job = flow.enqueue()
    worker.run_until_empty()
    return job


def test_a_replay_outlasts_the_result_and_the_name(client, double, worker, waiting):
    started = double.find("a")
    assert started.free_name()
    assert client.delete(result_key("numbers", started.id))
    waiting.signal("go", 1)

    worker.run_until_empty()

    assert (waiting.result(0), double.find("a")) == (started.id, None)


def test_a_replay_without_the_task_is_retried(app, worker, waiting):
    del app.tasks["double"]
    waiting.signal("go", 1)

    first, *_ = worker.run_until_empty()

    assert (first.outcome, type(first.error)) == ("retry", SerializationError)
    assert "'double', which the app no longer has" in str(first.error)


def test_the_tools_show_the_step(server, waiting, capsys):
    main(["jobs", "show", "default", waiting.id, "--url", server.url])

    assert re.search(r"(?m)^ *start .* yes$", capsys.readouterr().out)


def test_a_direct_call_enqueues(app, double):
    flow = app.task(lambda: current_job().step("start", double.enqueue, 1))

    assert flow().state() == "waiting"


@pytest.mark.parametrize("hint", [Started, tuple[Job[int], Started]])
def test_a_job_in_a_class_is_refused_before_the_enqueue(client, double, refusal, hint):
    def start():
        return Started(double.enqueue(1))

    start.__annotations__ = {"return": hint}

    assert "a step of its own" in refusal(start)
    assert client.xinfo_stream("numbers")["entries-added"] == 0


def test_a_job_of_another_app_is_refused(server, client, refusal):
    with closing(App(server.url)) as other:
        task = other.task(name="far", queue="far")(lambda: None)

        assert "another App" in refusal(task.enqueue)
        assert "another App" in refusal(other.enqueue_many, [task.prepare()])
        assert not client.exists("far")
        assert "another App" in refusal(lambda: [task.enqueue()])
