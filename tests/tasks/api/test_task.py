"""A task stands in for its function, and its jobs keep apart from other tasks'."""

from __future__ import annotations

import asyncio
import inspect
from contextlib import suppress

import pytest

from felixresp.tasks import App
from felixresp.tasks.job import job
from felixresp.tasks.task import unique_value


def send(to: str, order: int = 17) -> str:
    """Send a mail."""
    return f"{to} {order}"


async def undocumented() -> None: ...


@pytest.mark.parametrize("function", [send, undocumented])
def test_a_task_looks_like_its_function(function):
    task = App().task(name="other")(function)

    for one in (task, task.using(priority=1)):
        for name in ("__name__", "__qualname__", "__module__", "__doc__"):
            assert getattr(one, name) == getattr(function, name)
        assert one.__wrapped__ is function
        assert inspect.signature(one) == inspect.signature(function)


@pytest.mark.parametrize(("per", "jobs"), [(None, 2), ("queue", 1), ("task", 2)])
def test_a_unique_value_counts_for_the_queue_or_for_one_task(app, client, per, jobs):
    tasks = [app.task(name=name)(send).using(unique_per=per) for name in "abab"]

    ids = [task.using(unique="order-17").enqueue("ann").id for task in tasks]

    assert ids[:2] == ids[2:]
    assert len(set(ids)) == client.xlen("default") == jobs


def test_another_language_can_write_the_same_unique_value(app, client):
    app.set_up("default")
    fields = {"task": "s\U0001f4e8", "id": "own", "unique": "@task:2:s\U0001f4e8:17"}
    client.xadd("default", fields)

    job = app.task(name=fields["task"])(send).using(unique="17").enqueue("ann")

    assert (job.id, client.xlen("default")) == ("own", 1)


def test_unique_values_of_different_tasks_differ():
    assert unique_value("a:b", "c") != unique_value("a", "b:c")
    assert unique_value("a", "c", 5) != unique_value("a@5", "c")


@pytest.mark.parametrize(("own", "other"), [(0, 50), (0, -1), (5, 0)])
def test_a_waiting_job_absorbs_only_those_of_its_priority(app, client, own, other):
    task = app.task(priority=own)(send).using(unique="home")
    priorities = None, other, own, other

    ids = [task.using(priority=one).enqueue("ann").id for one in priorities]

    assert ids[:2] == ids[2:]
    stored = [int(fields.get("priority", 0)) for _, fields in client.xrange("default")]
    assert stored == [own, other]


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({}, "@task:1:t:a"),
        ({"priority": 5}, "@task:1:t:a"),
        ({"priority": 50, "unique_per": "queue"}, "a"),
        ({"priority": 50}, "@task:1:t@50:a"),
        ({"priority": 0, "unique_per": "task"}, "@task:1:t@0:a"),
    ],
)
def test_only_another_priority_changes_the_stored_unique_value(options, text):
    task = App().task(name="t", priority=5)(send).using(unique="a", **options)

    assert task.prepare("ann").message.unique == text


def test_a_job_without_a_unique_value_has_no_twin():
    call = App().task(send).using(unique_per="task").prepare("ann")

    assert call.message.unique == ""


def test_each_task_that_waits_for_a_result_is_warned_once(
    app, worker, caplog, monkeypatch
):
    monkeypatch.setattr(job, "_warned", set())
    other = app.task(name="other", queue="paused")(send)
    waiting = other.enqueue("ann")
    app.server.call("XGROUP", "PAUSE", "paused", "workers")

    @app.task(name="plain")
    def wait(timeout: float) -> None:
        with suppress(TimeoutError):
            other.get_result(waiting.id).result(timeout)

    @app.task(name="async")
    async def await_(timeout: float) -> None:
        with suppress(TimeoutError):
            await other.get_result(waiting.id).aresult(timeout)

    wait(0.001)  # Not in a job.
    asyncio.run(await_(0.001))
    expected = []
    for task in wait, await_:
        task.enqueue(0)  # A look is no wait.
        first, _ = task.enqueue(0.001), task.enqueue(0.001)
        expected.append(f"job {first.id} of {task.name} waits for the result of other")
    worker.run_until_empty()

    warnings = [one.message for one in caplog.records if one.levelname == "WARNING"]
    assert [message.partition(":")[0] for message in warnings] == expected
