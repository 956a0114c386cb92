"""The broker for taskiq, under taskiq's own receiver."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager

import pytest
from taskiq import Context, SimpleRetryMiddleware, TaskiqDepends, TaskiqMiddleware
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


def raising_in(hook, error=ConnectionError):
    def fail(*_):
        raise error

    return type("Raising", (TaskiqMiddleware,), {hook: fail})()


async def failing_commit():
    yield
    raise ConnectionError


async def failing_connect():
    raise ConnectionError


def run_to_the_end(broker, task, *args):
    async def main():
        async with working(broker):
            return await outcome(await task.kiq(*args))

    return asyncio.run(main())


def attempts_and_errors(client):
    letters = asyncio.run(dead_letters(client, 0))
    return [(one["attempts"], one["reason"].split()[0]) for one in letters]


@pytest.mark.parametrize("ack_type", ["when_saved", "when_executed", "manual"])
@pytest.mark.parametrize("dependency", [failing_connect, failing_commit])
def test_a_job_whose_dependency_raises_is_retried(broker, client, dependency, ack_type):
    @broker.task(task_name="save", ack_type=ack_type)
    async def save(_=TaskiqDepends(dependency)):  # noqa: B008
        pass

    assert run_to_the_end(broker, save) is ConnectionError
    assert attempts_and_errors(client) == [(3, "ConnectionError")]


@pytest.mark.parametrize(
    ("hook", "error", "failures", "attempts"),
    [
        ("pre_execute", ConnectionError, 0, 3),
        ("pre_execute", asyncio.CancelledError, 0, 3),
        ("pre_execute", KeyError, 0, 1),
        ("on_error", ConnectionError, 9, 3),
        ("post_execute", ConnectionError, 0, 3),
    ],
)
def test_a_job_whose_middleware_raises_is_retried(
    broker, client, hook, error, failures, attempts
):
    broker.add_middlewares(raising_in(hook, error))

    assert run_to_the_end(broker, failing_task(broker), "job", failures) is error
    assert attempts_and_errors(client) == [(attempts, error.__name__)]


@pytest.mark.parametrize(
    ("ack_type", "hook", "failures", "expected"),
    [
        ("when_received", "", 9, OSError),
        ("when_received", "post_execute", 0, ConnectionError),
        ("when_executed", "post_execute", 0, ConnectionError),
        ("when_saved", "post_save", 0, 1),
    ],
)
def test_a_job_that_is_acknowledged_despite_an_error_has_a_result(
    broker, client, ack_type, hook, failures, expected
):
    if hook:
        broker.add_middlewares(raising_in(hook))
    task = failing_task(broker, ack_type=ack_type)

    assert run_to_the_end(broker, task, "job", failures) == expected
    group = client.xinfo_groups("taskiq")[0]
    assert (group["pending"], attempts_and_errors(client)) == (0, [])


def test_a_task_is_retried_until_it_has_acknowledged_itself(broker, client):
    calls = []

    @broker.task(task_name="manual", ack_type="manual")
    async def manual(context: Context = TaskiqDepends()):  # noqa: B008
        calls.append(1)
        if len(calls) == 2:
            await asyncio.create_task(context.ack())
        raise OSError

    assert run_to_the_end(broker, manual) is OSError
    assert (len(calls), attempts_and_errors(client)) == (2, [])


def test_a_failing_result_backend_does_not_hold_a_failed_job(broker, client):
    async def refuse(*_):
        raise OSError

    broker.result_backend.set_result = refuse
    broker.add_middlewares(raising_in("pre_execute"))

    async def main():
        async with working(broker):
            await failing_task(broker).kiq("job", 0)
            await dead_letters(client, 1)

    asyncio.run(main())

    assert attempts_and_errors(client) == [(3, "ConnectionError")]


def test_jobs_with_one_task_id_each_keep_their_own_failure(broker, client):
    async def main():
        kicker = failing_task(broker).kicker().with_task_id("same")
        await kicker.kiq("final", 9)
        await kicker.kiq("fine", 0)
        jobs = broker.listen()
        for job in await anext(jobs), await anext(jobs):
            await asyncio.create_task(Receiver(broker).callback(job))
        await broker.shutdown()

    asyncio.run(asyncio.wait_for(main(), WAIT_S))

    assert attempts_and_errors(client) == [(1, "KeyError:")]
    assert client.xpending("taskiq", "taskiq")["pending"] == 0


def test_a_job_that_fails_during_a_shutdown_is_nacked(broker, client):
    broker.add_middlewares(raising_in("post_execute", KeyError))

    async def main():
        await failing_task(broker).kiq("job", 0)
        await Receiver(broker, max_tasks_to_execute=1).listen(asyncio.Event())
        await broker.shutdown()

    asyncio.run(asyncio.wait_for(main(), WAIT_S))

    assert attempts_and_errors(client) == [(1, "KeyError")]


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
