"""The backend for Django's tasks framework."""

from __future__ import annotations

import asyncio
import json
import logging
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from importlib import import_module
from threading import Event
from types import ModuleType

import pytest
import sentry_sdk
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.tasks import exceptions, signals
from redis import ConnectionError as RedisConnectionError
from redis import ResponseError
from sentry_sdk.integrations.logging import LoggingIntegration

from felixresp.tasks import (
    ChildFailed,
    JobCancelled,
    QueueFull,
    SerializationError,
    TaskTimeout,
    current_job,
)
from felixresp.tasks.errors import UnknownTask
from felixresp.tasks.execution import Delivery, Run
from felixresp.tasks.job.locator import scheduled_jobs
from felixresp.tasks.sentry import instrument
from felixresp.tasks.worker.claims.batch import Claim
from tests.docs.support.rules import Rule, signed_in
from tests.support.waiting import until
from tests.tasks.runs import settle
from tests.tasks.sentry import recording_client

from .django_project import (
    add,
    approve,
    count,
    count_ids,
    flaky,
    greet,
    greet_all,
    guest,
    hang,
    no_task,
    of_the_twin,
    statuses,
    tasks,
    tick,
    told_to_wait,
    unstorable,
    urgent,
)


@pytest.fixture
def app(server, client):  # noqa: ARG001
    app = tasks.default_task_backend.app
    app.url = server.url
    statuses.clear()
    yield app
    app.close()


@pytest.fixture
def sent():
    """Django's signals, as pairs of a name and a status."""
    seen, names = [], {}
    for name in "task_enqueued", "task_started", "task_finished":
        names[getattr(signals, name)] = name

    def receive(signal, task_result, **_):
        seen.append((names[signal], task_result.status))

    for signal in names:
        signal.connect(receive)
    yield seen
    for signal in names:
        signal.disconnect(receive)


def test_a_result_follows_its_job(worker, sent):
    result = add.enqueue(1, b=2)
    assert add.get_result(result.id) == result

    worker.run_until_empty()
    result.refresh()

    assert (result.status, result.return_value, result.attempts) == (
        "SUCCESSFUL",
        [3],
        1,
    )
    assert result.enqueued_at <= result.started_at <= result.finished_at
    assert sent == [
        ("task_enqueued", "READY"),
        ("task_started", "RUNNING"),
        ("task_finished", "SUCCESSFUL"),
    ]


def test_a_task_that_is_told_to_wait_has_not_failed(app, worker, sent):
    result = told_to_wait.enqueue(5)
    (entry,) = app.server.call("XPOLL", "default", "workers", "w")
    run = Run(app, Delivery.read("default", "default", entry), Event())
    settle(run, run.call())
    result.refresh()
    assert (result.status, result.errors) == ("READY", [])
    app.server.call("XJOB", "RUN", "default", "workers", run.delivery.entry_id)

    worker.run_until_empty()
    result.refresh()

    assert (result.return_value, result.attempts, result.errors) == (1, 1, [])
    assert [name for name, _ in sent] == [
        "task_enqueued",
        "task_started",
        "task_finished",
    ]


def test_an_async_task_is_enqueued_and_read_from_a_loop(worker):
    result = asyncio.run(greet.aenqueue("ann"))
    worker.run_until_empty()

    assert asyncio.run(greet.aget_result(result.id)).return_value == "hello ann"


def test_priorities_and_run_after_decide_the_order(worker):
    tomorrow = datetime.now(UTC) + timedelta(days=1)
    later = add.using(run_after=tomorrow, priority=100, queue_name="mail").enqueue(0)
    low, high = add.using(priority=-5).enqueue(0), add.using(priority=5).enqueue(0)

    attempts = worker.run_until_empty()

    assert [attempt.id for attempt in attempts] == [high.id, low.id, later.id]
    assert attempts[-1].after_s > 80_000
    assert add.get_result(later.id).task == later.task


@pytest.mark.parametrize("delay", [None, timedelta(hours=1)])
@pytest.mark.parametrize("queue", ["default", "mail"])
def test_a_job_keeps_the_backend_that_using_gave_it(worker, queue, delay):
    run_after = delay and datetime.now(UTC) + delay
    task = guest.using(backend="default", queue_name=queue, run_after=run_after)
    result = task.enqueue()
    worker.run_until_empty()

    again = task.get_result(result.id)
    again.refresh()
    assert (again.task, again.backend, again.return_value) == (task, *["default"] * 2)


def test_a_result_has_its_own_run_after(worker):  # noqa: ARG001
    # This module can be imported only when Django's settings are configured.
    records = import_module("felixresp.tasks.django.records")
    delayed = add.using(run_after=datetime.now(UTC) + timedelta(hours=1))
    record = json.loads(records.dump(add.enqueue(1)))

    assert records.load(record, delayed, "17", "default").task.run_after is None


@pytest.mark.parametrize("task", [guest, of_the_twin])
def test_a_job_without_a_record_gets_the_workers_backend(client, worker, task):
    """The twin has another server."""
    client.xadd("mail:{0}", {"task": task.module_path, "id": "7"})
    worker.run_until_empty()

    assert task.using(backend="default").get_result("7").return_value == "default"


def test_a_worker_runs_the_jobs_of_another_backend_of_its_server(app, worker):
    twin = tasks.task_backends["twin"].app
    url, twin.url = twin.url, app.url
    try:
        results = [of_the_twin.enqueue(), guest.using(backend="twin").enqueue()]
        worker.run_until_empty()
        for result in results:
            result.refresh()
    finally:
        twin.close()
        twin.url = url

    assert [result.return_value for result in results] == ["twin", "twin"]


def test_a_killed_job_keeps_the_backend_that_using_gave_it(app, client):
    tomorrow = datetime.now(UTC) + timedelta(days=1)
    result = guest.using(backend="default", run_after=tomorrow).enqueue()
    (key,) = client.keys("*:django")
    client.set(key, client.get(key).replace("READY", "RUNNING"))
    (ticket,) = scheduled_jobs(app.server, "default")
    app.server.call("XJOB", "RUN", "default", "workers", ticket["id"])
    (entry,) = app.server.call("XPOLL", "default", "workers", "w")

    Run(app, Delivery.read("default", "default", entry), Event(), TaskTimeout()).call()

    result.refresh()
    assert [error.exception_class for error in result.errors] == [TaskTimeout]


def test_a_failure_is_retried_and_recorded(worker):
    result = flaky.enqueue(1)
    worker.run_until_empty()
    result.refresh()

    assert (result.return_value, statuses) == (2, ["RUNNING", "RUNNING"])
    (error,) = result.errors
    assert error.exception_class is KeyError
    assert error.traceback.startswith("Traceback")


def test_the_last_failure_is_a_dead_letter_that_can_be_redriven(app, worker, sent):
    result = flaky.enqueue(3)
    worker.run_until_empty()
    result.refresh()
    assert (result.status, len(result.errors)) == ("FAILED", 3)
    assert [name for name, _ in sent].count("task_finished") == 1

    app.server.call("XDLQ", "REDRIVE", "default", "workers", "ALL")
    result.refresh()
    assert (result.status, result.finished_at) == ("READY", None)
    worker.run_until_empty()
    result.refresh()

    assert (result.return_value, statuses) == (4, ["RUNNING"] * 4)


def test_a_dead_letter_outlasts_its_record(app, client, worker, monkeypatch):
    monkeypatch.setattr("felixresp.tasks.job.status._SEARCH_EVERY_S", 0)
    job_id = flaky.enqueue(3).id
    worker.run_until_empty()
    assert client.delete(*client.keys(f"*{job_id}*")) == 2

    result = flaky.get_result(job_id)
    assert (result.status, result.args, len(result.errors)) == ("FAILED", [3], 1)
    assert "Traceback" in result.errors[0].traceback

    app.server.call("XDLQ", "REDRIVE", "default", "workers", "ALL")
    assert flaky.get_result(job_id).status == "READY"
    ((entry_id, *_),) = app.server.call("XPOLL", "default", "workers", "w")
    app.server.call("XACK", "default", "workers", entry_id)
    with pytest.raises(exceptions.TaskResultDoesNotExist):
        flaky.get_result(job_id)


def test_a_job_that_a_raw_command_has_deleted_keeps_its_record(app, monkeypatch):
    monkeypatch.setattr("felixresp.tasks.job.status._SEARCH_EVERY_S", 0)
    result = add.enqueue(1)
    ((entry_id, _),) = app.server.call("XRANGE", "default", "-", "+")
    app.server.call("XJOB", "CANCEL", "default", "workers", entry_id)

    assert add.get_job(result.id).status == "UNKNOWN"
    assert add.get_result(result.id).status == "READY"


def test_values_become_what_json_makes_of_them(worker):
    result = count.enqueue({7: (1, 2)})
    worker.run_until_empty()
    result.refresh()

    assert result.return_value == {"1": {"7": [1, 2]}}


def test_a_result_that_is_no_json_fails_without_a_second_run(worker):
    result = count.enqueue([1], as_set=True)

    assert [attempt.outcome for attempt in worker.run_until_empty()] == ["dead"]
    result.refresh()
    assert result.status == "FAILED"
    assert "must return plain JSON" in result.errors[0].traceback


@pytest.mark.parametrize("kind", ["surrogate", "cycle", "nested"])
def test_a_result_that_cannot_be_stored_has_its_error(worker, sent, kind):
    result = unstorable.enqueue(kind)

    assert [attempt.outcome for attempt in worker.run_until_empty()] == ["dead"]
    result.refresh()
    (error,) = result.errors
    assert issubclass(error.exception_class, SerializationError)
    assert (result.status, sent[-1]) == ("FAILED", ("task_finished", "FAILED"))


@pytest.mark.parametrize("failures", [0, 1])
def test_a_result_that_is_too_large_for_the_server_has_its_error(app, failures):
    result = flaky.enqueue(failures)
    for _ in range(failures + 1):
        (entry,) = app.server.call("XPOLL", "default", "workers", "w", "BLOCK", 20_000)
        run = Run(app, Delivery.read("default", "default", entry), Event())
        ending = run.call()
        if ending.outcome == "retry":
            ending.settlement.delay_s = 0
        else:
            claim = Claim(run.delivery, run.delivery)
            claim.settlement = ending.settlement
            claim.give_up_result()
            ending.settlement = claim.settlement
        settle(run, ending)
    result.refresh()

    classes = [error.exception_class for error in result.errors]
    assert classes == [*[KeyError] * failures, SerializationError]


@pytest.mark.usefixtures("app")
def test_a_refused_job_leaves_no_record(client):
    add.enqueue(1)
    client.execute_command("XCFGSET default MAX-BACKLOG 1")

    with pytest.raises(QueueFull):
        add.enqueue(2)
    assert len(client.keys("*:django")) == 1


def test_a_job_that_was_killed_at_its_timeout_has_failed(app, client, sent):
    result = add.enqueue(1)
    for _ in range(3):
        (key,) = client.keys("*:django")
        client.set(key, client.get(key).replace("READY", "RUNNING"))
        (entry,) = app.server.call("XPOLL", "default", "workers", "w", "BLOCK", 20_000)
        delivery = Delivery.read("default", "default", entry)
        run = Run(app, delivery, Event(), TaskTimeout("after 1 s"))
        ending = run.call()
        if ending.outcome == "retry":
            ending.settlement.delay_s = 0
            settle(run, ending)
    settle(run, ending)
    result.refresh()

    assert (result.status, result.errors[-1].exception_class) == ("FAILED", TaskTimeout)
    assert sent[1:] == [("task_finished", "FAILED")]


def test_the_record_of_a_cancelled_job_expires_with_its_result(app, client):  # noqa: ARG001
    assert add.get_job(add.enqueue(1).id).cancel(any_state=True)

    (key,) = client.keys("*:django")
    assert 0 < client.ttl(key) <= 3600


def test_a_job_that_ends_just_after_its_cancel_has_not_finished(app, sent, monkeypatch):
    monkeypatch.setattr("felixresp.tasks.execution.run.SHORT_RUN_S", -1)
    result = add.enqueue(1)
    (entry,) = app.server.call("XPOLL", "default", "workers", "w", "CANCELLABLE")
    assert add.get_job(result.id).cancel(any_state=True)

    run = Run(app, Delivery.read("default", "default", entry), Event())

    assert run.call().outcome == "cancelled"
    assert [name for name, _ in sent] == ["task_enqueued", "task_started"]


def test_an_async_task_is_cancelled_at_its_timeout(app):
    result = hang.enqueue()
    (entry,) = app.server.call("XPOLL", "default", "workers", "w")
    run = Run(app, Delivery.read("default", "default", entry), Event())

    with ThreadPoolExecutor() as threads:
        attempt = threads.submit(run.call)
        inner, run.is_timed_out = until(lambda: run.inner), True
        inner.get_loop().call_soon_threadsafe(inner.cancel)
    result.refresh()

    assert attempt.result().outcome == "retry"
    assert [error.exception_class for error in result.errors] == [TaskTimeout]


def test_an_outage_costs_a_job_no_attempt_and_no_time(app, monkeypatch):
    monkeypatch.setattr("felixresp.tasks.execution.run.SHORT_RUN_S", float("inf"))
    add.enqueue(1)
    (entry,) = app.server.call("XPOLL", "default", "workers", "w")
    run = Run(app, Delivery.read("default", "default", entry), Event())
    call, spared = app.server.call, []

    def answer_only_the_third(*command):
        spared.append(run.untimed_until > 0)
        if len(spared) != 3:
            raise RedisConnectionError
        return call(*command)

    monkeypatch.setattr(app.server, "call", answer_only_the_third)

    assert run.call().outcome == "done"
    assert spared == [True] * 5
    assert run.untimed_until == 0


def test_a_job_that_finishes_during_a_refresh_is_read_whole(app, worker, monkeypatch):
    result, read = add.enqueue(1), app._read

    def read_then_finish(*words):
        monkeypatch.undo()
        record = read(*words)
        worker.run_until_empty()
        return record

    monkeypatch.setattr(app, "_read", read_then_finish)
    result.refresh()

    assert (result.status, result.attempts) == ("SUCCESSFUL", 1)
    assert result.finished_at


def test_sentry_gets_one_event_and_not_djangos_line(app, worker, monkeypatch):
    for name in "run_hooks", "failure_hooks":
        monkeypatch.setattr(app, name, getattr(app, name).copy())
    instrument(app)
    events = []
    client = recording_client(
        events.append, integrations=[LoggingIntegration(event_level=logging.ERROR)]
    )
    flaky.enqueue(3)

    with client, sentry_sdk.isolation_scope() as scope:
        scope.set_client(client)
        worker.run_until_empty()

    assert ["will_retry" in event["tags"] for event in events] == [True]


def test_a_finished_jobs_keys_expire_with_its_result(client, worker):
    greet.enqueue("ann")
    worker.run_until_empty()

    lives = [client.ttl(key) for key in client.scan_iter(_type="string")]
    assert len(lives) == 2
    assert all(0 < seconds <= 3600 for seconds in lives)


def test_another_program_can_enqueue_a_task(client, worker):
    client.xadd("default", {"task": add.module_path, "id": "7", "args": "[2, 3]"})
    worker.run_until_empty()

    assert add.get_result("7").return_value == [5]


@pytest.mark.parametrize("path", [f"{no_task.__module__}.no_task", "no.such", "x"])
def test_nothing_but_a_task_is_run(client, worker, path):
    client.xadd("default", {"task": path})

    with pytest.raises(UnknownTask):
        worker.run_until_empty()
    assert statuses == []


@pytest.mark.parametrize(
    ("task", "args", "kwargs"), [(add, [1, 2], {"c": 3}), (flaky, [1, 2], {})]
)
def test_a_job_with_a_new_argument_waits_for_a_new_worker(worker, task, args, kwargs):
    result = task.enqueue(*args, **kwargs)

    with pytest.raises(UnknownTask, match="for the job's arguments"):
        worker.run_until_empty()
    result.refresh()
    assert (result.status, result.attempts) == ("READY", 0)


@pytest.mark.usefixtures("app")
def test_an_unknown_id_is_djangos_error():
    with pytest.raises(exceptions.TaskResultDoesNotExist):
        add.get_result("nothing")


@pytest.mark.parametrize(
    ("params", "named"),
    [
        ({"OPTIONS": {"HOST": "a"}}, "HOST"),
        ({"QUEUES": []}, "QUEUES"),
        ({"OPTIONS": {"QUEUE_SETTINGS": {"mial": {}}}}, "mial"),
    ],
)
def test_a_wrong_setting_is_named(params, named):
    with pytest.raises(ImproperlyConfigured, match=named):
        type(add.get_backend())("other", params)


def test_the_enqueue_timeout_can_be_set(monkeypatch):
    backend = type(add.get_backend())("other", {"OPTIONS": {"ENQUEUE_TIMEOUT": 0}})
    errors = [RedisConnectionError, AssertionError]

    def fail(*_):
        raise errors.pop(0)

    monkeypatch.setattr(backend.app.server, "_send_once", fail)
    with pytest.raises(RedisConnectionError):
        backend.enqueue(add, (1,), {})


@pytest.mark.parametrize(
    ("taken_bytes", "status"), [(0, "SUCCESSFUL"), (2**20, "READY")]
)
def test_above_maxmemory_a_job_runs_with_or_without_a_reserve(
    worker, client, sent, taken_bytes, status
):
    worker.run_until_empty()  # It creates the queues.
    result = flaky.enqueue(1)
    client.config_set("maxmemory", 1)
    try:
        client.set("{default}:result:other", "x" * taken_bytes, ex=600)
        with suppress(ResponseError):  # This worker raises if a result is refused.
            worker.run_until_empty()
    finally:
        client.config_set("maxmemory", 0)

    result.refresh()
    assert (sent[-1], result.status) == (("task_finished", "SUCCESSFUL"), status)


def test_only_finished_records_expire_early(worker, client):
    finished = add.enqueue(1)
    worker.run_until_empty()
    waiting = add.enqueue(2)

    client.config_set("maxmemory", 1, "maxmemory-expire-results", "yes")
    client.delete("nothing")  # A write has results expire.
    client.config_set("maxmemory", 0, "maxmemory-expire-results", "no")

    assert client.keys(f"*{finished.id}*") == []
    assert add.get_result(waiting.id).status == "READY"


def test_jobs_of_one_key_keep_their_order_through_a_retry(worker):
    first = flaky.using(key=7).using(priority=1).enqueue(1)
    second = add.using(key="7").enqueue(1)

    assert add.get_result(second.id) == second
    ids = [attempt.id for attempt in worker.run_until_empty()]
    assert ids == [first.id, first.id, second.id]


def test_false_means_no_key_and_no_unique_value():
    task = add.using(key="a", unique="a").using(key=False, unique=False)

    assert (task.key, task.unique) == ("", "")


@pytest.mark.parametrize("option", ["key", "unique"])
def test_a_row_is_refused_as_a_key_or_unique_value(option):
    class Customer:
        def __str__(self):
            return "Ann Example"

    with pytest.raises(ValueError, match=f"{option} is of type Customer.*pass an ID"):
        add.using(**{option: Customer()})
    assert getattr(add.using(**{option: ("shop", 17)}), option) == "('shop', 17)"


def test_true_is_refused_as_a_key_but_a_stored_record_may_have_it(client, worker):
    with pytest.raises(ValueError, match="key is True"):
        add.using(key=True)

    result = add.enqueue(1)
    (key,) = client.keys("*:django")
    client.set(key, json.dumps(json.loads(client.get(key)) | {"key": True}))
    worker.run_until_empty()

    assert add.get_result(result.id).return_value == [1]


@pytest.mark.parametrize("run_after", [None, datetime.now(UTC) + timedelta(days=1)])
def test_an_absorbed_job_returns_its_twins_result(worker, client, sent, run_after):
    once = add.using(unique="a", queue_name="mail", run_after=run_after)
    first, second = once.enqueue(1), once.enqueue(2)
    other = greet.using(unique="a").enqueue("ann")

    assert second == first
    assert other.id != first.id
    assert len(client.keys("*:django")) == len(sent) == 2
    worker.run_until_empty()
    second.refresh()
    assert second.return_value == [1]


@pytest.fixture
def schedule(app, monkeypatch):
    """Sets the option CRON."""
    yield lambda entries: monkeypatch.setattr(app, "_cron", entries)
    for queue in app.queues.values():
        queue.crons.clear()


def run_once(app, client):
    """Make the server enqueue the schedules' runs, each with the same entry ID."""
    app.add_schedules()
    for queue in app.queues.values():
        for cron in queue.crons:
            stream = cron.stream(queue)
            command = cron.command(stream)
            fields = command[command.index("FIELDS") + 1 :]
            client.execute_command("XADD", stream, "1-0", *fields, "due_at", 5000)


def test_cron_jobs_have_results_and_signals(app, client, worker, sent, schedule):
    entry = {"task": tick.module_path, "line": "0 3 1 1 *"}
    schedule([entry | {"priority": 4}, entry | {"queue_name": "mail"}])
    run_once(app, client)

    first, second = (tick.get_result(one.id) for one in worker.run_until_empty())

    assert (first.return_value, second.return_value) == ("default", "mail")
    assert (first.task.priority, first.enqueued_at.timestamp()) == (4, 5)
    assert sent == 2 * [
        ("task_enqueued", "READY"),
        ("task_started", "RUNNING"),
        ("task_finished", "SUCCESSFUL"),
    ]


def test_a_waiting_job_absorbs_only_those_of_its_priority(app, client, monkeypatch):
    # The first use of the task, which registers it, has another priority.
    monkeypatch.delitem(app.tasks, urgent.module_path, raising=False)
    task = urgent.using(unique="a")

    ids = [task.using(priority=one).enqueue().id for one in (0, None, 0, 5)]

    assert ids[:2] == ids[2:]
    prefix = f"@task:{len(urgent.module_path)}:{urgent.module_path}"
    stored = [fields["unique"] for _, fields in client.xrange("default")]
    assert stored == [f"{prefix}@0:a", f"{prefix}:a"]


def test_the_priority_of_a_schedule_leaves_its_unique_value(app, schedule):
    path = urgent.module_path
    schedule([{"task": path, "line": "@daily", "unique": "a", "priority": 50}])
    app.add_schedules()

    (cron,) = app.queue("default").crons
    assert (cron.unique, cron.priority) == (f"@task:{len(path)}:{path}:a", 50)


def test_a_waiting_cron_job_absorbs_a_call(app, client, worker, sent, schedule):
    schedule([{"task": tick.module_path, "line": "* * * * * *", "unique": "a"}])
    app.set_up("default")
    until(lambda: client.xlen("default"))
    schedule([])
    app.queue("default").crons.clear()
    app.set_up("default")

    result = tick.using(unique="a").enqueue()

    assert tick.get_result(result.id).status == "READY"
    assert [attempt.id for attempt in worker.run_until_empty()] == [result.id]
    result.refresh()
    assert (result.return_value, len(sent)) == ("default", 3)
    assert len(client.keys("*:django")) == 1


@pytest.mark.parametrize(
    ("entry", "named"),
    [
        ({"line": None}, "a task and a line"),
        ({"args": [1]}, "no key args"),
        ({"task": "no.such"}, "no.such cannot be imported"),
        ({"task": f"{no_task.__module__}.no_task"}, "no_task is no task"),
        ({"task": add.module_path}, "has no arguments"),
        ({"queue_name": "mial"}, "mial"),
        ({"unique": ["a"]}, "unique is of type list"),
    ],
)
def test_the_system_check_names_a_wrong_schedule(schedule, entry, named):
    schedule([{"task": tick.module_path, "line": "@daily"} | entry])

    (error,) = (one for one in checks.run_checks() if one.id == "felixresp.E001")
    assert named in error.msg


def test_defining_a_task_or_schedule_evaluates_no_annotation(
    app, schedule, monkeypatch
):
    source = """
@tasks.task(takes_context=True)
def confirm(context, order: evaluated.append(True) = None): ...
"""
    module = ModuleType("lazy_shop")
    vars(module).update(tasks=tasks, evaluated=[])
    monkeypatch.setitem(sys.modules, "lazy_shop", module)

    exec(compile(source, "lazy_shop.py", "exec", dont_inherit=True), vars(module))
    schedule([{"task": "lazy_shop.confirm", "line": "@daily", "priority": 1}])
    app.add_schedules()

    assert [one.task for one in app.queue("default").crons] == ["lazy_shop.confirm"]
    assert module.evaluated == []


def test_django_still_validates_a_task():
    def local(): ...

    with pytest.raises(exceptions.InvalidTask, match="module level"):
        tasks.task(local)
    with pytest.raises(exceptions.InvalidTask, match="first argument of 'context'"):
        tasks.task(takes_context=True)(add.func)


def test_a_task_gathers_others_in_one_attempt(worker, sent):
    result = greet_all.enqueue(["ann"])
    worker.run_until_empty()
    result.refresh()

    assert (result.return_value, result.attempts) == (["hello ann", 2, 1], 1)
    assert result.errors == []
    assert sent.count(("task_started", "RUNNING")) == 4  # One child has two attempts.
    assert ("task_finished", "FAILED") not in sent


def test_a_dead_child_fails_its_parent_until_it_is_redriven(worker, client, sent):
    result = greet_all.enqueue(["ann", "bob", "cy"])
    worker.run_until_empty()
    result.refresh()

    assert result.status == "FAILED"
    assert result.errors[0].exception_class is ChildFailed
    assert sent.count(("task_finished", "FAILED")) == 2

    client.execute_command("XDLQ REDRIVE default workers ALL REASON KeyError")
    worker.run_until_empty()
    result.refresh()
    assert result.return_value[:4] == ["hello ann", "hello bob", "hello cy", 4]


def test_a_task_is_signalled_and_cancelled_through_its_job(worker, sent):
    first, second = approve.enqueue(), approve.enqueue()
    worker.run_until_empty()
    assert approve.get_result(first.id).status == "RUNNING"
    assert "task_finished" not in dict(sent)

    approve.get_job(first.id).signal("ok", True)
    assert approve.get_job(second.id).cancel(any_state=True)
    worker.run_until_empty()

    assert approve.get_result(first.id).return_value is True
    assert approve.get_result(second.id).errors[0].exception_class is JobCancelled


@pytest.mark.parametrize("keys", ["*", "*mail*"])
def test_a_job_is_found_in_another_queue(app, worker, server, client, keys):
    moved = approve.using(queue_name="mail")
    first, second = moved.enqueue(), moved.enqueue()
    Rule("", "", [f"~{keys}", "+@all"]).create(client)
    app.url = signed_in(server.url)

    approve.get_job(first.id).signal("ok", True)
    assert approve.get_job(second.id).cancel(any_state=True)
    assert approve.get_result(second.id).status == "FAILED"
    app.url = server.url
    worker.run_until_empty()

    assert approve.get_result(first.id).return_value is True


def test_a_direct_call_gathers_without_a_server(app):
    app.url = "redis://127.0.0.1:1"

    assert current_job().gather("a", [greet.prepare("ann"), tick.prepare()]) == [
        "hello ann",
        "default",
    ]


def test_a_task_that_is_called_in_a_pool_has_its_own_id(worker):
    result = count_ids.enqueue()

    worker.run_until_empty()

    assert count_ids.get_result(result.id).return_value == [1, 3]


def test_failed_steps_is_an_option_of_the_backend():
    backend = type(add.get_backend())
    app = backend("other", {"OPTIONS": {"FAILED_STEPS": "retry"}}).app

    assert app.find_task(add.module_path).failed_steps == "retry"
    with pytest.raises(ImproperlyConfigured, match="FAILED_STEPS is 'yes'"):
        backend("other", {"OPTIONS": {"FAILED_STEPS": "yes"}})


def test_a_redriven_job_that_is_cancelled_has_that_as_its_last_error(app, worker):
    result = flaky.enqueue(3)
    worker.run_until_empty()
    app.server.call("XDLQ", "REDRIVE", "default", "workers", "ALL")

    assert flaky.get_job(result.id).cancel(any_state=True)

    result.refresh()
    classes = [error.exception_class for error in result.errors]
    assert classes == [KeyError, KeyError, KeyError, JobCancelled]


def test_a_key_is_paused_and_cancelled(app, worker):
    key = app.key(greet.queue_name, 7)
    key.pause()
    result = greet.using(key=7).enqueue("ann")
    assert worker.run_until_empty() == []

    assert key.cancel() == 1

    result.refresh()
    assert result.errors[-1].exception_class is JobCancelled
