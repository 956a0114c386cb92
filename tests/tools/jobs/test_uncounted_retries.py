"""Jobs that a service has told to wait: the tools say so, and report no failure."""

import json
from contextlib import closing
from threading import Event

import pytest

from felixresp.tasks import App, Retry, current_job
from felixresp.tasks.execution import Delivery, Run
from tests.tasks.runs import settle

WAITS = "Retry(counts=False) in 3600 s, from the step 'ask': OSError: 429"


@pytest.fixture
def run_jobs(server, redis):  # noqa: ARG001
    def run_jobs(*, counts):
        def ask():
            raise Retry(3600, counts=counts) from OSError(429)

        task = app.task(name="summarize", queue="calls")(
            lambda: current_job().step("ask", ask)
        )
        jobs = app.enqueue_many(task.prepare() for _ in range(20))
        for entry in app.server.call("XPOLL", "calls", "workers", "w"):
            run = Run(app, Delivery.read("calls", "calls", entry), Event())
            settle(run, run.call())
        return jobs[0]

    with closing(App(server.url)) as app:
        yield run_jobs


def test_the_tools_say_what_the_job_waits_for(call, reader, run_jobs):
    job = run_jobs(counts=False)

    assert job.state() == "suspended"
    assert WAITS in call(f"jobs show calls {job.id}")
    assert WAITS[:30] in call("jobs list calls")
    assert WAITS[:30] in reader.get("/jobs?key=calls&state=suspended").text


@pytest.mark.parametrize(("counts", "failed"), [(True, 20), (False, 0)])
def test_only_a_retry_that_counts_is_a_failure(call, reader, run_jobs, counts, failed):
    run_jobs(counts=counts)

    (task,) = json.loads(call("tasks --json", status=3 if counts else 0))["rows"]
    assert task["failed"] == failed
    assert ("Jobs failing" in reader.get("/queue?key=calls").text) == counts
