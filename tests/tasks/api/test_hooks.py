"""Hooks, plain and async, and the Sentry integration that is built on them."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from contextvars import ContextVar, copy_context
from threading import Event

import pytest
import sentry_sdk

from felixresp.client.cancelling import cancel
from felixresp.client.round_trips import run_trips
from felixresp.tasks import Retry, current_job
from felixresp.tasks.errors import WorkerLost
from felixresp.tasks.execution import Delivery, Run
from felixresp.tasks.sentry import instrument
from tests.tasks.runs import settle
from tests.tasks.sentry import recording_client

tenant = ContextVar("tenant", default="")


def plain() -> str:
    return tenant.get()


async def awaited() -> str:
    return tenant.get()


@pytest.mark.parametrize("function", [plain, awaited])
def test_async_hooks_serve_plain_and_async_code(app, worker, function):
    task = app.task(function)

    @app.around_enqueue
    @asynccontextmanager
    async def send(message):
        message.headers["tenant"] = await asyncio.sleep(0, "ann")
        yield

    @app.around_run
    @asynccontextmanager
    async def use(message):
        tenant.set(await asyncio.sleep(0, message.headers["tenant"]))
        yield

    jobs = task.enqueue(), asyncio.run(task.aenqueue())
    worker.run_until_empty()

    assert [job.result(0) for job in jobs] == ["ann", "ann"]
    assert tenant.get() == ""


def test_hooks_run_in_order_and_a_broken_failure_hook_changes_nothing(app, worker):
    seen = []
    for name in "ab":
        app.on_start(lambda name=name: seen.append(f"start {name}"))
        app.on_stop(lambda name=name: seen.append(f"stop {name}"))
    app.on_failure(lambda *_: 1 / 0)

    @app.on_failure
    async def note(message, error, will_retry):
        seen.append((message.task, type(error), will_retry))

    app.task(name="x", max_attempts=2)(lambda: {}["key"]).enqueue()
    attempts = worker.run_until_empty()

    assert [attempt.outcome for attempt in attempts] == ["retry", "dead"]
    failures = ("x", KeyError, True), ("x", KeyError, False)
    assert seen == ["start a", "start b", *failures, "stop b", "stop a"]


def test_a_hook_that_would_do_nothing_is_refused(app):
    def generator():
        yield

    async def undecorated(_):
        yield

    for register, hook, advice in (
        (app.around_run, undecorated, "asynccontextmanager"),
        (app.on_start, generator, "make it return"),
        (app.on_failure, lambda: None, "message, error, will_retry"),
    ):
        with pytest.raises(TypeError, match=advice):
            register(hook)


@pytest.fixture
def events():
    sent = []
    with recording_client(sent.append) as client, sentry_sdk.isolation_scope() as scope:
        scope.set_client(client)
        yield sent


@pytest.mark.parametrize(("every", "attempts"), [(False, [3]), (True, [1, 3])])
def test_errors_reach_sentry(app, worker, events, every, attempts):
    instrument(app, every_attempt=every)

    @app.task(name="charge", max_attempts=3)
    def charge() -> None:
        attempt = current_job().attempt
        sentry_sdk.set_tag(f"own{attempt}", "yes")
        raise Retry(1) if attempt == 2 else ValueError("declined")

    job = charge.enqueue()
    worker.run_until_empty()

    assert [int(event["tags"]["attempt"]) for event in events] == attempts
    for event in events:
        tags = event["tags"]
        assert (tags["task"], tags["job_id"]) == ("charge", job.id)
        assert [name for name in tags if "own" in name] == [f"own{tags['attempt']}"]
        assert event["exception"]["values"][-1]["value"] == "declined"


def test_a_crash_is_sent_at_once_and_has_no_foreign_breadcrumbs(
    app, events, monkeypatch
):
    instrument(app)
    app.task(name="charge", max_attempts=1)(plain).enqueue()
    (entry,) = app.server.call("XPOLL", "default", "workers", "w")
    run = Run(app, Delivery.read("default", "default", entry), Event(), WorkerLost())
    sentry_sdk.add_breadcrumb(message="of another job")
    monkeypatch.setattr(sentry_sdk, "flush", lambda _: events.append("flushed"))

    copy_context().run(run.call)

    event, flushed = events
    assert (event["tags"]["task"], flushed) == ("charge", "flushed")
    assert "of another job" not in str(event["breadcrumbs"])


@pytest.mark.parametrize("function", [plain, awaited])
def test_a_job_that_fails_just_after_its_cancel_runs_no_hook(app, client, function):
    failures = []
    app.on_failure(lambda *details: failures.append(details))
    app.task(name="charge", result_ttl=60)(function).enqueue()
    (entry,) = app.server.call("XPOLL", "default", "workers", "w", "CANCELLABLE")
    run = Run(app, Delivery.read("default", "default", entry), Event(), WorkerLost())
    app.server.call("XDELEX", "default", "DELREF", "IDS", 1, entry[0])

    ending = asyncio.run(run.acall()) if run.is_async else run.call()
    settle(run, ending)

    assert (ending.outcome, failures) == ("cancelled", [])
    (result,) = client.keys("*:result:*")
    assert 0 < client.ttl(result) <= 60


def test_a_cancelled_run_applies_a_longer_result_ttl(app, client):
    app.on_failure(print)
    app.task(name="charge", result_ttl=86_400)(plain).enqueue()
    (entry,) = app.server.call("XPOLL", "default", "workers", "w", "CANCELLABLE")
    run = Run(app, Delivery.read("default", "default", entry), Event(), WorkerLost())
    run_trips(cancel(("default", entry[0]), 3600), app.server.send)

    settle(run, run.call())

    (result,) = client.keys("*:result:*")
    assert client.ttl(result) > 3600
