"""Tasks that hang or end their process, and the jobs beside them."""

from __future__ import annotations

from tests.tasks.worker import sample
from tests.tasks.worker.conftest import dead_letters, has_ended
from tests.waiting import WAIT_S, until

TIMEOUT = "TaskTimeout: the task ran longer than its timeout of {} s\n"


def test_a_task_past_its_timeout_ends_and_its_neighbour_loses_nothing(
    start, client, tmp_path
):
    worker = start("--queues=default")
    beside = sample.wait_for.enqueue("end")
    worker.pids("end.began")
    program = sample.start_a_program.enqueue().result(WAIT_S)
    hanging = sample.hang_in_await, sample.hang_in_sleep, sample.ignore_cancellation

    for count, task in enumerate(hanging, 1):
        task.enqueue()
        letters = dead_letters(client, count)
    (tmp_path / "end").touch()

    assert beside.result(WAIT_S) == 1
    assert all(one["reason"].startswith(TIMEOUT.format(0.5)) for one in letters)
    assert "in hang_in_await" in letters[0]["reason"]
    assert "in hang_in_sleep" in letters[1]["reason"]
    until(lambda: has_ended(program))


def test_only_the_task_that_holds_the_gil_is_blamed(start, client):
    worker = start("--queues=default")
    calls = sample.neighbour.prepare(), sample.hang_in_c.prepare()
    beside, _ = sample.app.enqueue_many(calls)

    assert beside.result(WAIT_S) == 1
    (letter,) = dead_letters(client, 1)
    assert letter["reason"].startswith(TIMEOUT.format(5))
    assert has_ended(worker.pids("neighbour")[0])


def test_a_dead_process_is_replaced_and_its_job_retried(start, client):
    start("--queues=default")
    sample.crash.enqueue()

    (letter,) = dead_letters(client, 1)

    assert letter["attempts"] == 2
    assert letter["reason"] == "WorkerLost: the job's process exited with status 7"
    assert sample.add.enqueue(1, 2).result(WAIT_S) == 3


def test_a_job_within_its_timeout_is_not_overdue(app):
    app.task(name="long", timeout=3600)(lambda: None)
    app.task(name="short", timeout=1)(lambda: None)

    app.set_up("default")

    get = "XGROUP", "CONFIG", "GET", "default", "workers", "overdue-ms"
    assert app.server.call(*get) == ["overdue-ms", "3660000"]
