"""A step that enqueues one of Django's tasks."""

from __future__ import annotations

from functools import partial

import pytest
from pydantic import SecretStr

from felixresp.tasks import SerializationError, StepError, current_job

from .django_project import add, tasks
from .test_django import app  # noqa: F401


def annotated() -> tasks.TaskResult:
    return add.enqueue(1)


def several() -> list[tasks.TaskResult]:
    return [add.enqueue(1)]


@pytest.mark.parametrize(
    ("function", "jobs"),
    [
        (partial(add.enqueue, 1), 0),
        (annotated, 0),
        (lambda: add.enqueue(1), 1),
        (several, 1),
    ],
)
def test_a_task_result_is_refused(flow, worker, function, jobs):
    flow(function).enqueue()

    refused, *others = worker.run_until_empty()

    assert isinstance(refused.error, StepError)
    assert "TaskResult cannot be stored; return its id" in str(refused.error)
    assert len(others) == jobs


def test_the_id_and_the_job_are_stored(flow, worker):
    def start():
        result_id = add.enqueue(1).id
        return result_id, add.get_job(result_id)

    task = flow(start)
    task.enqueue()
    worker.run_until_empty()

    _, (result_id, job) = flow.results
    assert (job.id, job.result(0)) == (result_id, [1])


@pytest.mark.parametrize("send", [add.enqueue, add.prepare])
@pytest.mark.usefixtures("app")
def test_a_secret_is_refused_with_advice(send):
    with pytest.raises(SerializationError, match=r"pass an ID .* get_secret_value"):
        send({"password": SecretStr("hunter2")})


@pytest.fixture
def flow(app):  # noqa: F811
    """Make a task of one step and a sleep. ``results`` has that step's, by run."""

    def flow(function):
        def run() -> None:
            flow.results.append(current_job().step("start", function))
            current_job().sleep("pause", 3600)

        return app.task(name="flow")(run)

    flow.results = []
    yield flow
    del app.tasks["flow"]  # Other tests share the app.
