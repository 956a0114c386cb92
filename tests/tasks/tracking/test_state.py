"""``Job.state()``, from each kind of handle, and beside ``felixresp jobs show``."""

from __future__ import annotations

import asyncio
import json
from datetime import timedelta

import pytest

from felixresp.cli import main
from felixresp.job_format import result_key
from felixresp.tasks import current_job
from felixresp.tasks.execution import Delivery
from felixresp.tasks.job.locator import scheduled_jobs
from felixresp.tasks.message import new_job_id
from tests.support.waiting import until

pytestmark = pytest.mark.slow(everywhere=True)

HOUR = timedelta(hours=1)


@pytest.fixture(params=["+xjob|scan", "-xjob|scan"])
def state(request, server, sign_in, capsys):
    """Return the state on which the job's handle, a new one and the tool agree."""
    sign_in(request.param)

    def state(job):
        word = job.state()
        assert asyncio.run(job.task.get_result(job.id).astate()) == word
        main(["jobs", "show", "default", job.id, "--json", "--url", server.url])
        shown = capsys.readouterr().out
        assert (json.loads(shown)["state"] if shown else "unknown") == word
        return word

    return state


def poll(app):
    (entry,) = app.server.call("XPOLL", "default", "workers", "w", "CANCELLABLE")
    return Delivery.read("default", "default", entry)


def test_a_job_on_its_way_to_a_cancel(app, client, echo, state):
    ask = client.execute_command
    job = echo.using(run_after=HOUR).enqueue()
    assert state(job) == "scheduled"
    (ticket,) = scheduled_jobs(app.server, "default")
    entry_id = ask("XJOB RUN default workers", ticket["id"])
    assert state(job) == "waiting"
    receipt = poll(app).receipt
    assert state(job) == "running"
    ask("XNACK default workers FAIL IDS 1", receipt, "DELAY", 3_600_000)
    assert state(job) == "retrying"
    ask("XJOB RUN default workers", entry_id)
    poll(app)
    job.cancel(any_state=True)
    assert state(job) == "cancelling"
    client.xack("default", "workers", entry_id)
    assert state(job) == "cancelled"


@pytest.mark.parametrize("partitions", [1, 3])
def test_a_workflow_until_its_result_expires(app, client, worker, state, partitions):
    @app.task(partitions=partitions)
    def order() -> None:
        current_job().wait_for("paid", int, timeout=HOUR)

    job = order.enqueue()
    worker.run_until_empty()
    assert state(job) == "suspended"
    job.signal("paid", 1)
    worker.run_until_empty()
    assert state(job) == "succeeded"
    until(lambda: not any(map(client.xlen, order.queue.streams)))
    assert state(job) == "succeeded"
    client.delete(*client.keys(f"*{job.id}"))
    assert state(job) == "unknown"


def test_the_queue_counts_before_a_stored_failure(client, echo, worker, state):
    job = echo.enqueue("fail")
    worker.run_until_empty()
    assert state(job) == "dead"
    client.execute_command("XDLQ REDRIVE default workers ALL")
    assert state(job) == "waiting"
    worker.run_until_empty()
    client.execute_command("XDLQ DISCARD default workers ALL")
    assert state(job) == "dead"


@pytest.mark.parametrize("job_id", ["order-17", new_job_id()], ids=["chosen", "made"])
def test_an_id_in_the_arguments_is_no_job(echo, state, job_id):
    assert echo.get_result(job_id).state() == "unknown"  # There is no queue yet.
    echo.enqueue(job_id)

    assert state(echo.get_result(job_id)) == "unknown"


@pytest.mark.parametrize("prefix", ["", "abc-"])
def test_a_cron_job_has_no_field_with_its_id(app, client, echo, state, prefix):
    app.set_up("default")
    entry_id = client.xadd("default", {"task": "echo", "id_prefix": prefix})

    assert state(echo.get_result(prefix + entry_id)) == "waiting"


def test_a_chosen_id_that_is_used_again(client, echo, worker, state):
    client.xadd("default", {"task": "echo", "id": "order-17"})
    worker.run_until_empty()
    client.xadd("default", {"task": "echo", "id": "order-17"})

    assert state(echo.get_result("order-17")) == "waiting"


@pytest.mark.parametrize("job_id", ["1", ""])
def test_a_short_id_does_not_page_through_the_backlog(app, client, echo, job_id):
    app.enqueue_many(echo.prepare("1") for _ in range(300))
    job = echo.get_result(job_id)
    client.config_resetstat()

    assert job.state() == "unknown"
    assert client.info("commandstats")["cmdstat_xjob|scan"]["calls"] == 3


def test_a_job_in_another_queue(app, echo):
    app.configure_queue("other")
    job = echo.using(queue="other").enqueue()

    assert echo.get_result(job.id).state() == "waiting"


def test_a_known_entry_needs_no_search_and_no_history(app, client, echo, worker):
    app.configure_queue("default", history=10)
    job = echo.using(once="a").enqueue()
    worker.run_until_empty()
    client.delete(result_key("default", job.id))
    found = echo.find("a")
    client.config_resetstat()

    assert (job.state(), found.state()) == ("unknown", "unknown")
    used = {name.removeprefix("cmdstat_") for name in client.info("commandstats")}
    assert used == {"config|resetstat", "xjob|get", "get"}
