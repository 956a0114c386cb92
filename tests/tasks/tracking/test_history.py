"""What workers record of succeeded jobs, and what they do if that is refused."""

from __future__ import annotations

import asyncio
import json
import re
from contextlib import ExitStack

import pytest
from pydantic import BaseModel

from felixresp.job_format import FINISH_JOBS_MAX, result_key, successful_result
from felixresp.tasks import current_job
from felixresp.tasks.execution import Settlement
from felixresp.tasks.execution.history import Record
from felixresp.tasks.worker.claims.history_gaps import HistoryGaps
from tests.support.waiting import until
from tests.tasks.tracking.conftest import full_memory, records
from tests.tasks.worker.test_settlements import all_settled, holding


class Receipt(BaseModel):
    total: int = 0


@pytest.fixture(autouse=True)
def history(app):
    app.configure_queue("default", history=5)


def test_a_record(app, client, worker):
    @app.task(name="order")
    def order(number: int, *, to: str) -> Receipt:  # noqa: ARG001
        job = current_job()
        job.set_progress(1)
        job.step("reserve", int)
        if job.attempt == 1:
            raise OSError
        job.sleep("pause", 60)
        job.step("charge", int)
        return Receipt()

    job = order.using(once="order-17", key="ann").enqueue(17, to="ann")
    ((entry_id, _),) = client.xrange("default")
    worker.run_until_empty()

    (record,) = records(client)
    assert record.pop("delivered").isdigit()
    assert record == {
        "task": "order",
        "args": "[17]",
        "kwargs": '{"to":"ann"}',
        "key": "ann",
        "once": "order-17",
        "id": job.id,
        "entry": entry_id,
        "attempts": "2",
        "result": '{"total":0}',
        "steps": '["reserve","pause","charge"]',
    }


def test_only_the_last_successes_are_kept(app, client, echo, worker):
    app.configure_queue("other")
    for text in *"abcdefg", "fail":
        echo.enqueue(text)
    echo.enqueue("cancelled").cancel(any_state=True)
    echo.using(queue="other").enqueue("other")

    worker.run_until_empty()

    assert [json.loads(one["result"]) for one in records(client)] == list("cdefg")


def test_long_values_are_cut(client, echo, worker):
    job = echo.enqueue("x" * 5000)
    worker.run_until_empty()

    (record,) = records(client)
    assert (record["result"], record["cut"]) == ('"' + "x" * 999, "args result")
    assert len(job.result(0)) == 5000


@pytest.mark.parametrize(
    ("value", "result"),
    [(7, "7"), ("\ud800", r'"\ud800"'), (object(), None)],
    ids=["number", "surrogate", "object"],
)
def test_a_task_without_results_may_return_anything(app, client, worker, value, result):
    app.task(name="any", result_ttl=0)(lambda: value).enqueue()

    assert [one.outcome for one in worker.run_until_empty()] == ["done"]
    assert [one.get("result") for one in records(client)] == [result]


def test_an_ignored_iterator_is_not_consumed(app, worker):
    numbers = (number for number in [1, 2])
    app.task(name="any", result_ttl=0)(lambda: [numbers]).enqueue()

    worker.run_until_empty()

    assert list(numbers) == [1, 2]


@pytest.mark.parametrize("length", [True, -1, "7d", 1.5, 2**63])
def test_an_invalid_length(app, length):
    with pytest.raises(ValueError, match="history"):
        app.configure_queue("default", history=length)


def test_the_log_names_rules_that_suffice(app, client, echo, worker, sign_in, caplog):
    app.configure_queue("default", partitions=3)
    sign_in("-xjob|finish", "-xadd", "(~default:{*} +xadd)")
    job = echo.enqueue()
    worker.run_until_empty()
    assert (job.state(), records(client)) == ("succeeded", [])

    rules = re.search(r"(\+\S+) (\(.*\))", caplog.text).groups()
    client.execute_command("ACL SETUSER app", *rules)
    app.configure_queue("default", history=20)
    app.enqueue_many(echo.using(key=n).prepare() for n in range(20))
    worker.run_until_empty()

    assert len(records(client)) == 20


def succeed(claims, job, ttl_s):
    key = result_key("default", job.job_id)
    result = successful_result(key, ttl_s, "1", job.entry_id)
    claims.settle(job, Settlement("ACK", result, record=Record(10_000, "1", "")))


@pytest.mark.parametrize("cause", ["permissions", "maxmemory", "WRONGTYPE"])
def test_result_and_ack_go_without_a_refused_record(
    app, client, sign_in, caplog, cause
):
    if cause == "permissions":
        sign_in("-xjob|finish")
    elif cause == "WRONGTYPE":
        client.set("{default}:felixresp-history", "")

    async def main(stack):
        async with holding(app, 6) as (_, claims, jobs):
            if cause == "maxmemory":
                stack.enter_context(full_memory(client))
            while jobs:
                succeed(claims, jobs.pop(), ttl_s=60)
                succeed(claims, jobs.pop(), ttl_s=0)
                while claims.held > len(jobs):
                    await claims.wait_for_release()

    with ExitStack() as stack:
        asyncio.run(main(stack))

    assert client.xpending("default", "workers")["pending"] == 0
    assert len(client.keys("*:result:*")) == 3
    if cause == "WRONGTYPE":
        assert client.get("{default}:felixresp-history") == ""
    else:
        assert records(client) == []
    assert len(caplog.messages) == 2
    assert re.findall(rf"lacks (\d) .*{cause}", caplog.text) == ["2", "4"]


def test_a_new_cause_of_a_gap_is_logged_at_once(caplog):
    async def main():
        gaps = HistoryGaps("mail")
        for count, cause in enumerate("aaabb", 1):
            gaps.add(count, cause)

    asyncio.run(main())

    logged = re.findall(r"lacks (\d) .*: (.)", caplog.text)
    assert logged == [("1", "a"), ("5", "a"), ("4", "b")]


def test_more_jobs_than_one_command_takes(app, client):
    count = FINISH_JOBS_MAX + 1

    async def main():
        async with holding(app, count) as (_, claims, jobs):
            while len(jobs) < count:
                jobs.extend(await claims.poll(count, block=False))
            for job in jobs:
                succeed(claims, job, ttl_s=60)
            await all_settled(claims)

    asyncio.run(main())

    assert len(records(client)) == count


@pytest.mark.slow
def test_a_worker_creates_the_history_before_any_success(client, start):
    start(app="tests.tasks.tracking.orders:app")

    until(lambda: len(client.keys("orders:*:felixresp-history")) == 4)

    assert records(client) == []
