"""The broker for taskiq, under taskiq's own receiver."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager

import pytest
from taskiq import SimpleRetryMiddleware
from taskiq.brokers.inmemory_broker import InmemoryResultBackend
from taskiq.receiver import Receiver

from felixresp.tasks.taskiq import FelixrespBroker
from tests.support.replies import as_dict
from tests.support.waiting import WAIT_S, Deadline


@pytest.fixture
def broker(server, client):  # noqa: ARG001
    broker = FelixrespBroker(
        server.url, max_attempts=3, give_up_on=KeyError, backoff="none"
    )
    return broker.with_result_backend(InmemoryResultBackend())


@asynccontextmanager
async def working(broker):
    finish = asyncio.Event()
    receiver = asyncio.create_task(Receiver(broker, max_async_tasks=10).listen(finish))
    try:
        yield
    finally:
        finish.set()
        await asyncio.wait_for(receiver, WAIT_S)
        await broker.shutdown()


async def dead_letters(client, count):
    deadline = Deadline()
    while len(letters := client.execute_command("XDLQ LIST taskiq taskiq")) < count:
        deadline.check()
        await asyncio.sleep(0.01)
    return [one if isinstance(one, dict) else as_dict(one) for one in letters]


def failing_task(broker, **labels):
    calls = []

    @broker.task(task_name="flaky", **labels)
    async def flaky(name: str, failures: int) -> int:
        calls.append(name)
        if calls.count(name) <= failures:
            raise KeyError(name) if name == "final" else OSError(name)
        return calls.count(name)

    return flaky


async def outcome(job):
    result = await job.wait_result(check_interval=0.01, timeout=WAIT_S)
    return type(result.error) if result.is_err else result.return_value


def test_a_task_that_raises_is_retried_and_ends_as_a_dead_letter(broker, client):
    flaky = failing_task(broker)

    async def main():
        calls = ("fine", 0), ("flaky", 2), ("broken", 9), ("final", 9)
        jobs = [await flaky.kiq(*call) for call in calls]
        async with working(broker):
            return [await outcome(job) for job in jobs], await dead_letters(client, 2)

    outcomes, letters = asyncio.run(main())

    assert outcomes == [1, 3, OSError, KeyError]
    assert [(one["attempts"], one["reason"].split("\n")[0]) for one in letters] == [
        (3, "OSError: broken"),
        (1, "KeyError: 'final'"),
    ]
    assert ", in flaky\n" in letters[0]["reason"]
    assert client.xpending("taskiq", "taskiq")["pending"] == 0


def test_jobs_that_taskiq_would_drop_are_dead_letters(broker, client):
    async def main():
        kicker = failing_task(broker).kicker()
        kicker.task_name = "removed"
        await kicker.kiq()
        client.xadd("taskiq", {"data": b"\xff"})
        async with working(broker):
            return await dead_letters(client, 2)

    found = [
        (one["attempts"], one["reason"].split(":")[0]) for one in asyncio.run(main())
    ]
    assert found == [(3, "UnknownTask"), (1, "SerializationError")]


def test_a_stream_that_another_producer_has_recreated_is_set_up_again(broker, client):
    async def main():
        flaky, jobs = failing_task(broker), broker.listen()
        await flaky.kiq("first", 0)
        data = (await anext(jobs)).data
        client.flushall()  # While the worker is busy, and so does not poll.
        client.xadd("taskiq", {"data": data})
        await asyncio.wait_for(anext(jobs), WAIT_S)
        await broker.shutdown()

    asyncio.run(main())

    reply = client.execute_command("XGROUP CONFIG GET taskiq taskiq")
    settings = reply if isinstance(reply, dict) else as_dict(reply)
    assert (settings["max-attempts"], settings["backoff"]) == ("3", "none")


def test_a_job_that_taskiqs_middleware_retries_is_not_retried_twice(broker, client):
    broker.add_middlewares(SimpleRetryMiddleware())
    flaky = failing_task(broker, retry_on_error=True)

    async def main():
        async with working(broker):
            return await outcome(await flaky.kiq("flaky", 1))

    assert asyncio.run(main()) == 2
    group = client.xinfo_groups("taskiq")[0]
    assert (group["entries-read"], group["pending"]) == (2, 0)


def test_neither_retries_nor_dead_letters_stop_the_queue(broker, client):
    async def main():
        await failing_task(broker).kiq("fine", 0)
        await broker.shutdown()

    asyncio.run(main())

    reply = client.execute_command("XGROUP", "CONFIG", "GET", "taskiq", "taskiq")
    shown = reply if isinstance(reply, dict) else as_dict(reply)
    assert shown["max-in-flight"] == shown["max-acked-ahead-ranges"] == str(2**31 - 1)
    assert shown["dead-letters-full"] == "keep"


def test_group_settings_take_booleans_and_whole_floats(server, client):
    broker = FelixrespBroker(server.url, poison_isolation=False, max_age_ms=6e5)

    async def main():
        await failing_task(broker).kiq("fine", 0)
        await broker.shutdown()

    asyncio.run(main())

    reply = client.execute_command("XGROUP CONFIG GET taskiq taskiq")
    group = reply if isinstance(reply, dict) else as_dict(reply)
    assert (group["poison-isolation"], str(group["max-age-ms"])) == ("no", "600000")
