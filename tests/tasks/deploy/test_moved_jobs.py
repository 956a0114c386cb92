"""A job is found by its ID after its task has moved to another queue."""

from __future__ import annotations

import os
import signal
from contextlib import closing
from datetime import timedelta
from unittest.mock import Mock

import pytest
import redis

from felixresp.job_format import job_id_at
from felixresp.tasks import App, connection, current_job
from felixresp.tasks.deploy import probes
from felixresp.tasks.testing import InlineWorker
from tests.docs.support.rules import printed, signed_in
from tests.shards.nodes import Node
from tests.support.waiting import WAIT_S

pytestmark = pytest.mark.slow(everywhere=True)


def approve() -> int:
    return current_job().wait_for("go", int, timeout=3600)


@pytest.fixture(autouse=True)
def patience(monkeypatch):
    monkeypatch.setattr(probes, "_REPLY_S", WAIT_S)


@pytest.fixture
def old(app):
    return app.task(queue="old", partitions=2)(approve)


@pytest.fixture
def new(app):
    """The task in a release that does not know the old queue."""
    with closing(App(app.url)) as release:
        yield release.task(queue="mail")(approve)


@pytest.mark.parametrize("is_declared", [True, False])
@pytest.mark.parametrize("state", ["scheduled", "waiting", "suspended"])
def test_signal_cancel_and_result(old, new, client, monkeypatch, state, is_declared):
    monkeypatch.setattr("felixresp.tasks.job.status._SEARCH_AFTER_S", 0)
    worker = InlineWorker(old.app)
    if is_declared:
        new.app.configure_queue("old", partitions=2)
    if state == "scheduled":
        old = old.using(run_after=timedelta(hours=1))
    *_, first, second = old.app.enqueue_many(old.prepare() for _ in range(16))
    if state == "suspended":
        worker.run_until_empty()

    new.get_result(first.id).signal("go", 7)
    assert new.get_result(second.id).cancel(any_state=state != "scheduled")
    worker.run_until_empty()

    new.app.server.found_streams.clear()  # As in another process.
    assert new.get_result(first.id).is_finished is is_declared
    assert new.get_result(first.id).result(WAIT_S) == 7
    assert old.get_result(second.id).status == "CANCELLED"
    assert client.keys(f"*{first.id}:steps") == []


def test_a_job_that_was_not_added_at_its_time(old, new, worker):
    calls = [old.prepare() for _ in range(30)]
    for call in calls:
        call.message.id = job_id_at(1)
    *_, first, second = old.app.enqueue_many(calls)

    new.get_result(first.id).signal("go", 7)
    assert new.get_result(second.id).cancel(any_state=True)
    worker.run_until_empty()

    assert first.result(0) == 7


def test_an_unknown_id_changes_no_other_queue(old, new, client):
    old.app.enqueue_many(old.prepare() for _ in range(20))
    job = new.get_result(job_id_at(1))
    job.signal("go", 7)

    assert not job.cancel(any_state=True)
    assert client.keys("old*:steps") == []


def test_an_expired_id_costs_little_in_a_backlog(app, new, client, monkeypatch):
    other = app.task(queue="old", name="other")(approve)
    *_, last = app.enqueue_many(other.prepare() for _ in range(20))
    job, replies, send = new.get_result(job_id_at(1)), [], new.app.server.send

    def recording(commands):
        replies.append(send(commands))
        return replies[-1]

    monkeypatch.setattr(new.app.server, "send", recording)
    job.signal("go", 7)

    assert not job.cancel(any_state=True)
    assert last.id not in str(replies)
    assert client.keys("{old}*:steps") == []


@pytest.mark.parametrize("rule", ["+xjob|scan", "-xjob|scan"])
def test_a_moved_job_is_cancelled_behind_other_tasks(app, client, new, rule):
    other = app.task(queue="old", name="other")(approve)
    calls = [other.prepare() for _ in range(1500)]
    calls.append(app.task(queue="old")(approve).prepare())
    calls[-1].message.id = job_id_at(1)
    *_, job = app.enqueue_many(calls)
    client.execute_command("ACL SETUSER app reset on >app ~* +@all", rule)
    new.app.url = new.app.url.replace("//", "//app:app@")

    assert new.get_result(job.id).state() == "waiting"
    assert new.get_result(job.id).cancel()


def test_only_the_queues_of_tasks_are_searched(new, client):
    job_id = job_id_at(1)
    client.xgroup_create("celery", "workers", 0, mkstream=True)
    client.execute_command("XCFGSET celery DUE-FIELD run_after")
    client.xadd("celery", {"task": "add", "id": job_id, "message": "{}"})

    assert not new.get_result(job_id).cancel()


def test_a_refresh_costs_one_command_for_all_other_queues(new, monkeypatch):
    job = new.get_result(new.enqueue().id)
    for number in range(50):
        new.app.configure_queue(f"other{number}")
    monkeypatch.setattr(new.app.server, "send", send := Mock(wraps=new.app.server.send))
    job.refresh()

    commands = [one for call in send.call_args_list for one in call.args[0]]
    assert sum("other" in str(one) for one in commands) == 1


def test_an_id_of_another_form_counts_only_in_its_queue(old, new):
    new.app.configure_queue("old", partitions=2)
    call = old.prepare()
    call.message.id = "order-7"
    old.app.enqueue_many([call])

    assert not new.get_result("order-7").cancel(any_state=True)


def test_a_job_in_its_own_queue_needs_no_search(app, old, worker, monkeypatch):
    app.configure_queue("other")
    monkeypatch.setattr(probes, "probe", Mock(side_effect=AssertionError))
    job = old.enqueue()
    job.refresh()
    worker.run_until_empty()
    old.get_result(job.id).signal("go", 7)
    worker.run_until_empty()

    assert old.get_result(job.id).result(0) == 7


def test_a_producer_may_have_only_one_queue(old, new, client, server):
    hidden = old.enqueue()
    new.app.configure_queue("old", partitions=2)
    printed("task-producer").create(client)
    new.app.url = signed_in(server.url)
    job = new.enqueue()

    for value in "bad", 7:
        new.get_result(job.id).signal("go", value)
    assert not new.get_result(hidden.id).cancel(any_state=True)
    new.app.url = server.url
    InlineWorker(new.app).run_until_empty()

    assert job.result(0) == 7


@pytest.mark.slow
def test_a_shard_that_hangs_fails_only_its_own_jobs(tmp_path, monkeypatch):
    with (
        Node(tmp_path, 2) as node,
        closing(App(f"redis://127.0.0.1:{node.port}")) as app,
    ):
        task = app.task(queue="b")(approve)
        for queue in "a", "c":  # Only the first is on shard 1.
            app.configure_queue(queue)
        hung, own, moved = (task.using(queue=one).enqueue() for one in "abc")
        shard = node.children()["shard 1"]
        monkeypatch.setattr(probes, "_REPLY_S", 0.5)
        os.kill(shard, signal.SIGSTOP)
        try:
            for job in own, moved:
                task.get_result(job.id).signal("go", 7)
            job = task.get_result(hung.id)
            with (
                pytest.raises(redis.RedisError),
                connection.until(app.server.deadline(0)),
            ):
                job.signal("go", 7)
        finally:
            os.kill(shard, signal.SIGCONT)
        InlineWorker(app).run_until_empty()

        assert (own.result(0), moved.result(0)) == (7, 7)


@pytest.mark.slow
@pytest.mark.parametrize("is_declared", [True, False])
def test_a_job_in_a_shard_that_hangs_is_not_gone(tmp_path, monkeypatch, is_declared):
    with Node(tmp_path, 2) as node, closing(App(node.url)) as app:
        task = app.task(queue="b")(approve)
        app.configure_queue("a")  # It is on shard 1.
        call = task.using(queue="a").prepare()
        call.message.id = job_id_at(1)
        (job,) = app.enqueue_many([call])
        if not is_declared:
            del app.queues["a"]
        assert task.get_result(job_id_at(2)).status == "UNKNOWN"

        shard = node.children()["shard 1"]
        monkeypatch.setattr(probes, "_REPLY_S", 0.5)
        os.kill(shard, signal.SIGSTOP)
        try:
            assert task.get_result(job.id).status == "PENDING"
            # Now wait until the router leaves the shard out of its replies.
            monkeypatch.setattr(probes, "_REPLY_S", WAIT_S)
            assert task.get_result(job.id).status == "PENDING"
        finally:
            os.kill(shard, signal.SIGCONT)
