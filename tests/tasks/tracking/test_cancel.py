"""``cancel()`` takes a job only if none of its code has run."""

from __future__ import annotations

from datetime import timedelta

import pytest

from felixresp.tasks import current_job
from felixresp.tasks.job.locator import scheduled_jobs
from tests.docs.support.rules import printed, signed_in

HOUR = timedelta(hours=1)


def before_the_deletion(app, monkeypatch, action):
    send, actions = app.server.send, [action]

    def interfere(commands, *more):
        if actions and any(command[0] == "XDELEX" for command in commands):
            actions.pop()()
        return send(commands, *more)

    monkeypatch.setattr(app.server, "send", interfere)


@pytest.mark.parametrize("options", [{}, {"run_after": HOUR}, {"key": "k"}])
@pytest.mark.parametrize("is_looked_up", [False, True])
def test_the_manuals_producer_cancels(app, client, echo, worker, options, is_looked_up):
    first = echo.using(**options).enqueue()
    job = echo.using(**options).enqueue()
    job.signal("early", 1)
    url = app.url
    printed("task-producer").for_queues("default").create(client)
    app.url = signed_in(url)

    assert (echo.get_result(job.id) if is_looked_up else job).cancel()
    assert not job.cancel()

    app.url = url
    assert [attempt.id for attempt in worker.run_until_empty()] == [first.id]
    assert echo.get_result(job.id).status == "CANCELLED"
    assert client.keys("*:steps") == []


@pytest.mark.parametrize(
    "commands",
    [
        [],
        ["XNACK default workers FAIL IDS 1 ENTRY DELAY 3600000"],
        ["XNACK default workers FAIL IDS 1 ENTRY DELAY 0"],
        ["XNACK default workers FATAL IDS 1 ENTRY", "XDLQ REDRIVE default workers ALL"],
    ],
    ids=["running", "retrying", "due again", "redriven"],
)
def test_a_job_that_was_delivered_needs_any_state(app, echo, commands):
    job = echo.enqueue()
    ((entry_id, *_),) = app.server.call("XPOLL", "default", "workers", "w")
    for command in commands:
        app.server.call(*command.replace("ENTRY", entry_id).split())

    assert not job.cancel()
    assert echo.get_result(job.id).status == "PENDING"
    assert job.cancel(any_state=True)


def test_a_suspended_or_woken_job_needs_any_state(app, worker):
    @app.task
    def order() -> None:
        current_job().wait_for("paid", int, timeout=HOUR)

    job = order.enqueue()
    worker.run_until_empty()
    assert not job.cancel()
    job.signal("paid", 1)

    assert (job.state(), job.cancel()) == ("waiting", False)
    assert job.cancel(any_state=True)


def test_a_worker_that_comes_first_keeps_the_job(app, client, echo, monkeypatch):
    job = echo.enqueue()
    poll = "XPOLL default workers w"
    before_the_deletion(app, monkeypatch, lambda: client.execute_command(poll))

    assert not job.cancel()
    job.refresh()
    assert (job.state(), job.status) == ("running", "PENDING")


@pytest.mark.parametrize("any_state", [False, True])
def test_a_job_that_comes_due_meanwhile(app, client, echo, monkeypatch, any_state):
    job = echo.using(run_after=HOUR).enqueue()
    (ticket,) = scheduled_jobs(app.server, "default")
    run = "XJOB RUN default workers", ticket["id"]
    before_the_deletion(app, monkeypatch, lambda: client.execute_command(*run))

    assert job.cancel(any_state=any_state)
    assert client.xlen("default") == 0


def test_a_cancelled_child_wakes_its_parent(app, client, worker):
    child = app.task(name="child", queue="children")(lambda: None)

    @app.task
    def parent() -> None:
        current_job().call("child", child.prepare())

    app.set_up("children")
    client.execute_command("XGROUP PAUSE children workers")
    job = parent.enqueue()
    worker.run_until_empty()
    ((_, fields),) = client.xrange("children")

    assert child.get_result(fields["id"]).cancel()
    assert job.state() == "waiting"
