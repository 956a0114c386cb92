"""Freeing the name of a job that has ended."""

from __future__ import annotations

import asyncio
import re
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from itertools import count
from threading import Barrier

import pytest
from redis.exceptions import NoPermissionError

from felixresp.job_format import cancelled_record, result_key
from felixresp.tasks import connection, current_job
from felixresp.tasks.execution import Delivery
from felixresp.tasks.job.locator import scheduled_jobs
from tests.docs.support.rules import printed, signed_in
from tests.support.waiting import WAIT_S

HOUR = timedelta(hours=1)
now_and_later = pytest.mark.parametrize("delay", [None, HOUR], ids=["now", "later"])


def poll(app):
    (entry,) = app.server.call("XPOLL", "default", "workers", "w", "CANCELLABLE")
    return Delivery.read("default", "default", entry)


def make_due(app):
    for ticket in scheduled_jobs(app.server, "default"):
        app.server.call("XJOB", "RUN", "default", "workers", ticket["id"])


def assert_keeps_its_name(job, state):
    for handle in job, job.task.find("a"):
        with pytest.raises(ValueError, match=f"is {state}, .*wait"):
            handle.free_name()
    assert job.task.find("a").id == job.id


@now_and_later
@pytest.mark.parametrize("partitions", [1, 8])
@pytest.mark.parametrize("end", ["succeed", "fail", "cancel"])
def test_a_freed_name_gets_a_new_job(app, echo, worker, end, partitions, delay):
    app.configure_queue("default", partitions=partitions)
    named = echo.using(once="a", run_after=delay)
    old = named.enqueue(end)
    if end == "cancel":
        old.cancel(any_state=True)
    worker.run_until_empty()

    assert asyncio.run(echo.find("a").afree_name()) is True
    assert old.free_name() is False
    new = named.enqueue("new")
    assert old.free_name() is False

    assert named.enqueue().id == new.id != old.id
    worker.run_until_empty()
    assert new.result(0) == "new"


@now_and_later
@pytest.mark.parametrize("result_ttl", [0, 60])
def test_a_job_that_can_run_keeps_its_name(app, client, echo, result_ttl, delay):
    ask = client.execute_command
    task = app.task(name="brief", result_ttl=result_ttl)(echo.func)
    job = task.using(once="a", run_after=delay).enqueue()
    if delay:
        assert_keeps_its_name(job, "scheduled")
        make_due(app)
    assert_keeps_its_name(job, "waiting")
    delivery = poll(app)
    assert_keeps_its_name(job, "running")
    ask("XNACK default workers FAIL IDS 1", delivery.receipt, "DELAY", 3_600_000)
    assert_keeps_its_name(job, "retrying")
    ask("XJOB RUN default workers", delivery.entry_id)
    poll(app)
    job.cancel(any_state=True)
    assert_keeps_its_name(job, "cancelling")

    client.xack("default", "workers", delivery.entry_id)
    assert job.free_name()


def test_a_suspended_job_keeps_its_name(app, worker):
    @app.task
    def order() -> None:
        current_job().wait_for("paid", int, timeout=HOUR)

    job = order.using(once="a").enqueue()
    worker.run_until_empty()

    assert_keeps_its_name(job, "suspended")


@now_and_later
def test_a_redriven_job_keeps_its_name(client, echo, worker, delay):
    job = echo.using(once="a", run_after=delay).enqueue("fail")
    worker.run_until_empty()
    client.execute_command("XDLQ REDRIVE default workers ALL")

    assert echo.find("a").status == "PENDING"
    assert_keeps_its_name(job, "waiting")


def test_a_cancel_that_has_missed_its_job_frees_nothing(app, client, echo):
    """A cancel stores its result also if the job has just come due."""
    job = echo.using(once="a", run_after=HOUR).enqueue()
    make_due(app)
    client.set(result_key("default", job.id), cancelled_record(""))

    assert_keeps_its_name(job, "waiting")


@pytest.mark.parametrize("cancel_at", [2, 3])
@pytest.mark.parametrize("due_at", [1, 2])
def test_a_job_that_moves_between_two_looks(app, echo, monkeypatch, due_at, cancel_at):
    task = app.task(name="brief", result_ttl=0)(echo.func)
    job = task.using(once="a", run_after=HOUR).enqueue()
    round_trip, numbers = connection._round_trip, count(1)

    def interfere(link, commands):
        number = next(numbers)
        with monkeypatch.context() as patch:
            patch.setattr(connection, "_round_trip", round_trip)
            if number == due_at:
                make_due(app)
                poll(app)
            if number == cancel_at:
                task.find("a").cancel(any_state=True)
        return round_trip(link, commands)

    monkeypatch.setattr(connection, "_round_trip", interfere)

    with pytest.raises(ValueError, match="keeps its name"):
        job.free_name()


def test_callers_that_race_get_one_new_job(client, echo):
    named = echo.using(once="a")
    named.enqueue().cancel(any_state=True)
    handles = [echo.find("a") for _ in range(8)]
    together = Barrier(len(handles))

    def replace(old):
        together.wait(WAIT_S)
        return old.free_name(), not named.enqueue().is_repeat

    with ThreadPoolExecutor(len(handles)) as pool:
        freed, added = zip(*pool.map(replace, handles, timeout=WAIT_S), strict=True)

    assert (sum(freed), sum(added), client.xlen("default")) == (1, 1, 1)


def test_a_name_from_before_a_change_of_partitions(app, client, echo):
    echo.using(once="a").enqueue().cancel(any_state=True)
    client.sadd("{default}:streams", "default")  # As a worker does.
    app.configure_queue("default", partitions=4)

    assert echo.find("a").free_name()
    assert echo.find("a") is None


def test_a_handle_without_a_name(echo):
    named = echo.using(once="a")
    for job in echo.enqueue(), named.get_result(named.enqueue().id):
        with pytest.raises(ValueError, match=r"not know a once= name.*find\(name\)"):
            job.free_name()


@now_and_later
@pytest.mark.parametrize("partitions", [1, 4])
@pytest.mark.parametrize("user", ["task-producer", "task-worker"])
def test_the_users_of_the_manual(app, client, echo, user, partitions, delay):
    app.configure_queue("default", partitions=partitions)
    printed(user).for_queues("default").create(client)
    app.url = signed_in(app.url)
    job = echo.using(once="a", run_after=delay).enqueue()
    job.cancel(any_state=True)

    assert job.free_name()


@pytest.mark.parametrize("command", ["delex", "xjob|get", "xjob|scan"])
def test_a_refusal_names_rules_that_suffice(app, client, echo, sign_in, command):
    app.configure_queue("default", partitions=4)
    job = echo.using(once="a", run_after=HOUR).enqueue()
    job.cancel()
    sign_in(f"-{command}")

    with pytest.raises(NoPermissionError, match="free_name needs") as raised:
        job.free_name()
    rules = re.split("ACL rules? ", str(raised.value))[1]
    client.execute_command("ACL SETUSER app", *rules.split())

    assert job.free_name()


def dead_job(echo, worker, delay=None):
    job = echo.using(once="a", run_after=delay).enqueue("fail")
    worker.run_until_empty()
    return job


def redrive(app):
    streams = app.queue("default").streams
    return sum(app.server.call("XDLQ", "REDRIVE", s, "workers", "ALL") for s in streams)


@pytest.fixture
def before_discard(monkeypatch):
    """Calls a function just before the next XDLQ DISCARD is sent."""
    round_trip, functions = connection._round_trip, []

    def interfere(link, commands):
        if functions and ("XDLQ", "DISCARD") in [one[:2] for one in commands]:
            functions.pop()()
        return round_trip(link, commands)

    monkeypatch.setattr(connection, "_round_trip", interfere)
    return functions.append


@now_and_later
@pytest.mark.parametrize("partitions", [1, 8])
@pytest.mark.parametrize("discard", [False, True])
def test_the_dead_letter_is_discarded_on_request(
    app, echo, worker, discard, partitions, delay
):
    app.configure_queue("default", partitions=partitions)
    echo.enqueue("fail")
    job = dead_job(echo, worker, delay)

    assert asyncio.run(echo.find("a").afree_name(discard=discard)) is True

    assert echo.find("a") is None
    assert echo.get_result(job.id).status == "FAILED"
    assert redrive(app) == (1 if discard else 2)


@pytest.mark.parametrize("end", ["succeed", "cancel"])
def test_a_job_that_is_not_dead_needs_no_discard(echo, worker, sign_in, end):
    sign_in("-xdlq|discard")
    job = echo.using(once="a").enqueue()
    with pytest.raises(ValueError, match="is waiting"):
        job.free_name(discard=True)
    if end == "cancel":
        job.cancel(any_state=True)
    worker.run_until_empty()

    assert echo.find("a").free_name(discard=True) is True


def test_a_discard_leaves_the_name_to_a_newer_job(app, echo, worker):
    old = dead_job(echo, worker)
    old.free_name()
    new = dead_job(echo, worker)

    assert old.free_name(discard=True) is False

    assert echo.find("a").id == new.id
    assert redrive(app) == 1
    assert new.state() == "waiting"


def test_a_redrive_just_before_the_discard(app, echo, worker, before_discard):
    job = dead_job(echo, worker)
    before_discard(lambda: redrive(app))

    with pytest.raises(ValueError, match="is waiting"):
        job.free_name(discard=True)
    assert echo.find("a").id == job.id


def test_a_job_that_is_redriven_and_dies_again(app, echo, worker, before_discard):
    job = dead_job(echo, worker)
    before_discard(lambda: redrive(app) and worker.run_until_empty())

    assert job.free_name(discard=True) is True
    assert redrive(app) == 0


@pytest.mark.parametrize("when", ["after find", "before the discard"])
def test_a_redrive_that_has_succeeded_keeps_the_name(app, worker, before_discard, when):
    outages = ["the bank is down"]

    @app.task(max_attempts=1)
    def pay() -> None:
        if outages:
            raise ConnectionError(outages.pop())

    def succeed():
        redrive(app)
        worker.run_until_empty()

    job = pay.using(once="a").enqueue()
    worker.run_until_empty()
    if when == "after find":
        job = pay.find("a")
        succeed()
    else:
        before_discard(succeed)

    assert job.free_name(discard=True) is False
    assert pay.using(once="a").enqueue().is_repeat


def test_a_discard_by_someone_else_frees_the_name(client, echo, worker, before_discard):
    job = dead_job(echo, worker)
    before_discard(lambda: client.execute_command("XDLQ DISCARD default workers ALL"))

    assert job.free_name(discard=True) is True


def test_a_producer_needs_a_rule_only_to_discard(app, client, echo, worker):
    first = dead_job(echo, worker)
    first.free_name(discard=False)
    second = dead_job(echo, worker)
    printed("task-producer").for_queues("default").create(client)
    app.url = signed_in(app.url)
    assert first.free_name() is False
    assert client.execute_command("XDLQ LEN default workers") == 1

    client.execute_command("ACL SETUSER printed -xdlq|discard")
    with pytest.raises(NoPermissionError, match=r"the ACL rule \+xdlq\|discard"):
        second.free_name()
    assert second.free_name(discard=False) is True
    assert client.execute_command("XDLQ LEN default workers") == 1
