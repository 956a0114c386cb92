"""gather and call: results, failures, redrives and cancelling."""

from __future__ import annotations

import asyncio
import json
import os
import re
import sqlite3
import subprocess
import sys
from collections import Counter
from contextlib import closing, contextmanager
from dataclasses import replace
from datetime import date, timedelta
from types import SimpleNamespace

import pytest

from felixresp.client.round_trips import fields_of, run_trips
from felixresp.client.step_format import Parent
from felixresp.client.waking import Report, send_reports
from felixresp.tasks import (
    App,
    ChildFailed,
    JobCancelled,
    JobFailed,
    JobStatus,
    StepError,
    current_job,
    outbox_sql,
)
from felixresp.tasks.steps import join

pytestmark = pytest.mark.slow(everywhere=True)

DAY = timedelta(days=1)


@pytest.fixture
def shop(app):
    """``whole`` gathers parts. Those in ``broken`` fail, and those in ``slow`` wait."""
    broken, slow, runs = set(), set(), Counter()

    @app.task(queue="parts", max_attempts=1, result_ttl=0)
    def part(n: int) -> date:
        runs[n] += 1
        if n in broken:
            raise KeyError(n)
        if n in slow:
            current_job().wait_for("go", None, timeout=DAY)
        return date.fromordinal(n + 1)

    @app.task(max_attempts=1)
    def whole(count: int) -> list[int]:
        days = current_job().gather("parts", [part.prepare(n) for n in range(count)])
        runs["after"] += 1
        return [day.toordinal() - 1 for day in days]

    @app.task(queue="top")
    def top(count: int) -> int:
        return sum(current_job().call("whole", whole.prepare(count)))

    return SimpleNamespace(**locals())


@pytest.mark.parametrize("count", [0, 1, 101])
@pytest.mark.parametrize("partitions", [1, 3])
def test_results_come_typed_and_in_order(app, shop, worker, queues, count, partitions):
    app.configure_queue("parts", partitions=partitions)
    job = shop.whole.enqueue(count)

    assert len(worker.run_until_empty()) == count + 1
    assert job.result(0) == list(range(count))
    assert shop.runs == dict.fromkeys([*range(count), "after"], 1)
    assert (queues.added(), queues.step_keys()) == (1, [])


def test_a_direct_call_calls_the_children(shop, queues):
    assert shop.top(4) == 6
    shop.broken.add(1)
    with pytest.raises(KeyError):
        shop.top(4)
    calls = [shop.part.prepare(n) for n in (0, 1)]
    first, second = current_job().gather("a", calls, return_exceptions=True)

    assert (first, type(second)) == (date.min, JobFailed)
    assert queues.call("DBSIZE") == 0


def test_redriving_the_children_resumes_all_their_parents(app, shop, worker, queues):
    failures = []
    app.on_failure(lambda message, error, _: failures.append((message.task, error)))
    shop.broken.update({1, 3})
    job = shop.top.enqueue(5)
    worker.run_until_empty()

    (letter,) = queues.dead()
    assert letter["reason"].startswith("ChildFailed: 2 of 5 jobs of the step parts")
    assert f"{shop.part.name} " in letter["reason"]
    assert "KeyError: 1" in letter["reason"]
    assert [type(error) for _, error in failures[2:]] == [ChildFailed] * 2
    with pytest.raises(JobFailed, match="1 of 1 jobs of the step whole"):
        job.result(0)

    shop.broken.clear()
    first, second = (one["id"] for one in queues.dead("parts"))
    queues.redrive("parts", first)
    assert len(worker.run_until_empty()) == 1
    queues.redrive("parts", second)
    worker.run_until_empty()

    assert shop.top.get_result(job.id).return_value == 10
    assert shop.runs == {0: 1, 1: 2, 2: 1, 3: 2, 4: 1, "after": 1}
    assert queues.dead() == queues.dead("top") == queues.step_keys() == []


def test_redriving_a_parent_retries_only_its_failed_children(shop, worker, queues):
    shop.broken.update({1, 3})
    job = shop.top.enqueue(5)
    worker.run_until_empty()
    discarded = queues.dead("parts")[0]["id"]
    queues.call("XDLQ", "DISCARD", "parts", "workers", discarded)

    queues.redrive("top")
    worker.run_until_empty()
    assert [len(queues.dead(one)) for one in ("top", "default", "parts")] == [1, 1, 2]
    shop.broken.clear()
    shop.slow.add(1)
    queues.redrive("top")
    worker.run_until_empty()

    assert shop.top.get_result(job.id).status is JobStatus.PENDING
    assert queues.reasons() == ["waiting for parts: 3 of 5 have ended"]
    (child,) = queues.jobs("SUSPENDED", "parts")
    shop.part.get_result(fields_of(child["fields"])["id"]).signal("go")
    worker.run_until_empty()
    assert shop.top.get_result(job.id).return_value == 10
    assert shop.runs == {0: 1, 1: 4, 2: 1, 3: 3, 4: 1, "after": 1}


def test_redriving_a_parent_retries_a_child_that_has_failed_again(shop, worker, queues):
    shop.broken.update({0, 1})
    job = shop.whole.enqueue(2)
    worker.run_until_empty()
    queues.redrive("parts", queues.dead("parts")[0]["id"])
    worker.run_until_empty()
    shop.broken.clear()
    queues.redrive()
    worker.run_until_empty()

    assert job.result(0) == [0, 1]


def test_a_cancelled_child_that_is_retried_takes_signals(shop, worker, queues):
    shop.slow.add(0)
    job = shop.whole.enqueue(1)
    worker.run_until_empty()
    (entry,) = queues.jobs("SUSPENDED", "parts")
    child_id = fields_of(entry["fields"])["id"]
    replace(shop.part, result_ttl=60).get_result(child_id).cancel(any_state=True)
    worker.run_until_empty()
    queues.redrive()
    worker.run_until_empty()
    shop.part.get_result(child_id).signal("go")
    worker.run_until_empty()

    assert job.result(0) == [0]


def test_a_wake_up_does_not_make_a_parent_fail_twice(app, shop, worker):
    ends = []

    @app.task
    def flow() -> None:
        try:
            current_job().call("a", shop.part.prepare(0))
        except ChildFailed as error:
            if len(ends) < 2:
                ends.append(type(error))
                job.signal("other")
            raise

    shop.broken.add(0)
    job = flow.enqueue()
    worker.run_until_empty()

    assert ends == [ChildFailed]


def test_a_list_with_failures_never_changes(app, shop, worker, queues):
    seen = []

    @app.task
    def lenient() -> None:
        calls = [shop.part.prepare(n) for n in range(2)]
        seen.append(current_job().gather("parts", calls, return_exceptions=True))
        current_job().wait_for("go", None, timeout=DAY)

    shop.broken.add(1)
    job = lenient.enqueue()
    worker.run_until_empty()
    shop.broken.clear()
    queues.redrive("parts")
    worker.run_until_empty()
    job.signal("go")
    worker.run_until_empty()

    assert [[type(one) for one in results] for results in seen] == [
        [date, JobFailed]
    ] * 2
    assert str(seen[1][1]).startswith("KeyError: 1\nTraceback")
    assert queues.step_keys() == []


@pytest.mark.parametrize(
    ("removal", "reason"),
    [
        ("XDELEX parts DELREF IDS 1 {}", "was cancelled or deleted"),
        ("XNACK parts workers FATAL IDS 1 {}", "made a dead letter by hand"),
        ("DEL parts", "was cancelled or deleted"),
    ],
)
def test_a_child_that_is_removed_by_hand_has_failed(
    shop, worker, queues, removal, reason
):
    shop.slow.add(1)
    job = shop.whole.enqueue(3)
    worker.run_until_empty()
    (child,) = queues.jobs("SUSPENDED", "parts")
    queues.call(*removal.format(child["id"]).split())
    worker.run_until_empty()

    with pytest.raises(JobFailed, match=f"1 of 3 jobs.*{reason}"):
        job.result(0)


def test_a_parent_looks_after_as_long_as_it_has_waited(shop, worker, queues, caplog):
    shop.slow.add(0)
    job = shop.whole.enqueue(1)
    key = f"{{default}}:result:{job.id}:steps"

    def next_look_s(waited_s):
        if waited_s:
            began = json.loads(queues.call("HGET", key, "began:parts"))
            began["at"] -= 1000 * waited_s
            queues.call("HSET", key, "began:parts", json.dumps(began))
        before_s = int(queues.call("TIME")[0])
        worker.run_until_empty()
        return queues.jobs("SUSPENDED")[0]["until"] / 1000 - before_s

    assert 10 <= next_look_s(0) < 100
    assert 1000 <= next_look_s(1000) < 1100
    queues.call("XGROUP", "PAUSE", "parts", "workers")
    queues.call("XJOB", "RUN", "parts", "workers", queues.jobs("ALL", "parts")[0]["id"])
    assert 3600 <= next_look_s(86_400) < 3700
    assert "does a worker serve it?" in caplog.text


def test_a_look_ends_at_a_page_of_unfinished_children(
    shop, worker, queues, monkeypatch
):
    monkeypatch.setattr(join, "_PAGE", 2)
    shop.slow.update(range(6))
    job = shop.whole.enqueue(6)
    worker.run_until_empty()
    queues.call("CONFIG", "RESETSTAT")
    worker.run_until_empty()
    assert "cmdstat_xjob|get:calls=2," in queues.call("INFO", "commandstats")
    queues.call("DEL", "parts")
    worker.run_until_empty()

    with pytest.raises(JobFailed, match="6 of 6 jobs"):
        job.result(0)


def test_a_late_report_leaves_nothing_of_a_finished_parent(app, shop, worker, queues):
    shop.slow.add(0)
    job = shop.whole.enqueue(1)
    worker.run_until_empty()
    (child,) = queues.jobs("SUSPENDED", "parts")
    parent = Parent.read(fields_of(child["fields"])["parent"])
    report = Report(parent, '{"return_value":"0001-01-01"}')

    def send(commands):
        replies = app.server.send(commands)
        worker.run_until_empty()  # The parent looks, and ends.
        return replies

    run_trips(send_reports([report]), send)

    assert job.result(0) == [0]
    assert queues.call("KEYS", "{default}*:steps*") == []


def test_a_child_of_an_older_worker_counts_by_its_result(app, shop, worker, queues):
    app.set_up("parts")
    queues.call("XGROUP", "PAUSE", "parts", "workers")
    job = shop.whole.enqueue(1)
    worker.run_until_empty()
    (child,) = queues.jobs("WAITING", "parts")
    key = f"{{parts}}:result:{fields_of(child['fields'])['id']}"
    queues.call("SET", key, '{"status":"SUCCESSFUL","return_value":"0001-01-08"}')
    queues.call("XDEL", "parts", child["id"])
    worker.run_until_empty()

    assert job.result(0) == [7]


def test_a_full_queue_holds_back_the_fan_out(app, shop, worker, queues):
    app.configure_queue("parts", max_backlog=30)
    job = shop.whole.enqueue(110)
    worker.run_until_empty()

    assert job.result(0) == list(range(110))
    assert set(shop.runs.values()) == {1}
    assert fields_of(queues.call("XOVERVIEW"))["recently-refused"] == 0


def test_suspended_parents_leave_room_for_their_children(app, shop, worker):
    app.configure_queue("default", max_in_flight=1)

    @app.task
    def flow() -> list[int]:
        return current_job().call("a", shop.whole.prepare(2))

    job = flow.enqueue()
    worker.run_until_empty()

    assert job.result(0) == [0, 1]


def test_children_pass_the_enqueue_hooks(app, shop, worker):
    seen = []

    @app.around_enqueue
    @contextmanager
    def stamp(message):
        message.headers["from"] = current_job().task
        yield

    @app.around_run
    @contextmanager
    def read(message):
        seen.append(message.headers["from"])
        yield

    shop.whole.enqueue(1)
    worker.run_until_empty()

    assert seen == ["", shop.whole.name, ""]


@pytest.mark.parametrize(
    "text",
    ["17", '"x"', "[1,2,3,4,5,6]", '{"a":1}', "[" * 5000, r'["\ud800","","","",0,1]'],
    ids=range(6),
)
def test_a_producer_may_have_its_own_field_parent(shop, worker, queues, text):
    queues.call(
        "XADD", "parts", "*", "task", shop.part.name, "args", "[1]", "parent", text
    )

    assert [one.outcome for one in worker.run_until_empty()] == ["done"]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"run_after": DAY}, "a child with run_after"),
        ({"unique": "u"}, "a child with unique"),
        ({"key": "outer"}, "the queue and key 'outer'"),
        ({"key": "inner"}, "the queue and key 'inner'"),
    ],
)
def test_children_that_could_not_end_are_refused(app, worker, queues, options, message):
    @app.task
    def leaf() -> None: ...

    @app.task
    def inner() -> None:
        current_job().gather("a", [leaf.prepare(), leaf.using(**options).prepare()])

    @app.task
    def outer() -> None:
        current_job().call("b", inner.using(key="inner").prepare())

    outer.using(key="outer").enqueue()
    first, _ = worker.run_until_empty()

    assert isinstance(first.error, StepError)
    assert "the step 'a' has" in str(first.error)
    assert message in str(first.error)
    assert queues.added() == 2


def test_a_child_in_a_transaction_is_refused(app, shop, worker, tmp_path):
    app.outbox = lambda: sqlite3.connect(tmp_path / "db")

    @app.task
    def flow() -> None:
        current_job().call("a", shop.part.using(connection=connection).prepare(1))

    with closing(app.outbox()) as connection:
        connection.execute(outbox_sql("sqlite"))
        flow.enqueue()

        assert "a child with connection" in str(worker.run_until_empty()[0].error)


def test_a_child_of_another_server_is_refused(app, worker):
    other = App("redis://127.0.0.1:1").task(name="other")(lambda: None)

    @app.task
    def flow() -> None:
        current_job().call("a", other.prepare())

    flow.enqueue()

    assert "another server" in str(worker.run_until_empty()[0].error)


def test_other_calls_than_before_are_refused(app, shop, worker):
    numbers = iter(range(10))

    @app.task
    def flow() -> None:
        current_job().gather("a", [shop.part.prepare(next(numbers))])

    flow.enqueue()

    assert "'a' has other calls" in str(worker.run_until_empty()[-1].error)


@pytest.mark.slow
def test_a_set_is_the_same_argument_in_every_process():
    code = """if True:
        from felixresp.tasks import App
        from felixresp.tasks.steps.matching import _arguments, _digest, _digest_of_0_4
        @App().task(name="t")
        def task(tags: set[str]): ...
        call = task.prepare(set("abcdefgh"))
        print(call.message.args, _digest_of_0_4([call]) + _digest(_arguments([call])))
    """
    first, second = (
        subprocess.check_output(
            [sys.executable, "-c", code], env=os.environ | {"PYTHONHASHSEED": seed}
        ).split()
        for seed in "12"
    )

    assert (first[0] == second[0], first[1] == second[1]) == (False, True)


# --- cancelling


@pytest.mark.parametrize("by_id", [False, True])
def test_cancelling_a_parent_cancels_what_it_waits_for(shop, worker, queues, by_id):
    shop.slow.update({0, 2})
    job = shop.top.enqueue(3)
    worker.run_until_empty()
    child_id = fields_of(queues.jobs("SUSPENDED", "parts")[0]["fields"])["id"]
    handle = shop.top.get_result(job.id) if by_id else job

    assert not handle.cancel()
    assert handle.cancel(any_state=True)
    assert not handle.cancel(any_state=True)
    assert shop.part.get_result(child_id).status is JobStatus.CANCELLED
    with pytest.raises(JobCancelled):
        shop.top.get_result(job.id).result(0)
    for queue in "top", "default", "parts":
        assert {one["state"] for one in queues.jobs("ALL", queue)} <= {"finished"}
    assert queues.step_keys() == []


@pytest.mark.parametrize("by_id", [False, True])
@pytest.mark.parametrize(
    "state", ["scheduled", "due", "waiting", "retrying", "redriven"]
)
def test_a_job_is_cancelled_in_any_state(app, shop, worker, queues, state, by_id):
    app.configure_queue("default", partitions=2)
    options = {"run_after": DAY} if state in ("scheduled", "due") else {}
    shop.broken.add(0)
    job = shop.whole.using(**options).enqueue(1)
    stream, entry_id = job._place
    if state == "due":
        queues.call("XJOB", "RUN", stream, "workers", entry_id)
    elif state == "retrying":
        queues.call("XPOLL", stream, "workers", "w")
        queues.call(
            "XNACK", stream, "workers", "FAIL", "IDS", 1, entry_id, "DELAY", 9999
        )
    elif state == "redriven":
        worker.run_until_empty()
        assert not shop.whole.get_result(job.id).cancel(any_state=True)
        queues.redrive(stream)

    assert (shop.whole.get_result(job.id) if by_id else job).cancel(any_state=True)
    assert worker.run_until_empty() == []
    assert shop.whole.get_result(job.id).status is JobStatus.CANCELLED


@pytest.mark.parametrize(
    "then",
    [
        lambda job, effect: effect(job.set_progress(1)),
        lambda job, effect: job.step("b", effect, 1),
        lambda job, effect: asyncio.run(job.astep("b", effect, 1)),
        lambda job, effect: effect(job.sleep("b", 5)),
        lambda *_: None,
    ],
)
def test_a_cancelled_job_begins_no_step_and_stays_cancelled(app, worker, queues, then):
    effects = []

    @app.task
    def flow() -> None:
        job = current_job()
        job.step("a", int)
        assert flow.get_result(job.id).cancel(any_state=True)
        then(job, lambda _: effects.append(True))

    job = flow.enqueue()
    assert not any(attempt.error for attempt in worker.run_until_empty())
    job.refresh()

    assert (job.status, effects) == (JobStatus.CANCELLED, [])
    assert queues.step_keys() == []
    assert queues.call("XPENDING", "default", "workers")[0] == 0


def test_a_new_job_with_a_cancelled_jobs_id_gets_its_result(app, worker, queues):
    @app.task
    def flow(cancels: bool) -> int:
        return int(cancels and flow.get_result("order-17").cancel(any_state=True))

    for args, status in ("[true]", "CANCELLED"), ("[false]", "SUCCESSFUL"):
        fields = "task", flow.name, "id", "order-17", "args", args
        queues.call("XADD", "default", "*", *fields)
        worker.run_until_empty()

        assert flow.get_result("order-17").status == status


def test_a_cancel_amid_the_fan_out_leaves_no_child(app, shop, worker, queues):
    job = shop.whole.enqueue(250)

    @app.around_enqueue
    @contextmanager
    def cancel(message):
        if message.args == "[150]":
            assert job.cancel(any_state=True)
        yield

    assert worker.run_until_empty() == []
    assert (queues.added("parts"), queues.step_keys()) == (200, [])


def test_children_are_cancelled_in_few_transactions(app, shop, worker, queues):
    app.configure_queue("parts", partitions=2)
    app.set_up("parts")
    for stream in shop.part.queue.streams:
        queues.call("XGROUP", "PAUSE", stream, "workers")
    job = shop.whole.enqueue(300)
    worker.run_until_empty()
    queues.call("CONFIG", "RESETSTAT")

    assert job.cancel(any_state=True)
    assert [queues.call("XLEN", one) for one in shop.part.queue.streams] == [0, 0]
    assert len(queues.call("KEYS", "*parts*:result:*")) == 300
    assert re.search("cmdstat_exec:calls=(8|10),", queues.call("INFO", "commandstats"))


@pytest.mark.parametrize("return_exceptions", [False, True])
def test_a_waiting_parent_keeps_the_first_error_of_a_redriven_child(
    app, shop, worker, queues, return_exceptions
):
    causes = ["bank down", "card expired"]

    @app.task(queue="payments", max_attempts=1)
    def pay() -> None:
        raise OSError(causes.pop(0))

    @app.task
    def order() -> str:
        calls = [pay.prepare(), shop.part.prepare(0)]
        try:
            outcomes = current_job().gather(
                "all", calls, return_exceptions=return_exceptions
            )
        except ChildFailed as error:
            return str(error)
        return str(outcomes[0])

    shop.slow.add(0)
    job = order.enqueue()
    worker.run_until_empty()
    queues.redrive("payments")
    worker.run_until_empty()
    (slow,) = queues.jobs("SUSPENDED", "parts")
    shop.part.get_result(fields_of(slow["fields"])["id"]).signal("go")
    worker.run_until_empty()

    assert causes == []
    assert "OSError: bank down" in job.result(0)


def test_a_redriven_job_that_fails_again_has_its_new_error(app, shop, worker, queues):
    causes = ["bank down", "card expired"]

    @app.task(max_attempts=1)
    def order() -> None:
        if causes:
            raise OSError(causes.pop(0))
        current_job().call("part", shop.part.prepare(0))

    shop.broken.add(0)
    job = order.enqueue()
    for error in ("OSError: bank down", "OSError: card expired", "ChildFailed"):
        worker.run_until_empty()
        with pytest.raises(JobFailed, match=f"^{error}"):
            job.result(0)
        queues.redrive()
