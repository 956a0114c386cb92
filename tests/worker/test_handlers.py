"""Whatever a handler does, it runs to its end, and only its own job fails."""

from __future__ import annotations

import asyncio
import contextvars
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from felixresp import worker as module
from felixresp.worker import Worker, consumer
from tests.support.waiting import WAIT_S, until
from tests.worker.running import dead_letters, fields, left, running


class Unprintable(Exception):
    def __str__(self):
        raise SystemExit

    def __getattr__(self, name):
        raise KeyError(name)


class Falsy(Exception):
    def __len__(self):
        return 0


def as_async(function):
    async def handler(job):
        function(job)

    return handler


def as_generator(function):
    def handler(job):
        yield
        function(job)

    return handler


def as_async_generator(function):
    async def handler(job):
        yield
        function(job)

    return handler


def as_callable_object(function):
    class Handler:
        async def __call__(self, job):
            function(job)

    return Handler()


def as_forgotten_await(function):
    async def handler(job):
        return as_async(function)(job)

    return handler


def as_future(function):
    def handler(job):
        with ThreadPoolExecutor(1) as pool:
            return pool.submit(function, job)

    return handler


def run_jobs(server, client, handler, count, **options):
    """Runs the jobs with n from 0 to count - 1, once each. Returns the dead letters."""
    client.execute_command("XGROUP CONFIG SET jobs workers max-attempts 1")
    for number in range(count):
        client.xadd("jobs", {"n": number})
    worker = Worker(server.url)
    worker.on("jobs", **options)(handler)
    with running(worker) as ended:
        until(lambda: left(client) == (0, 0) or ended.done())
        assert not ended.done()
    return dead_letters(client)


@pytest.fixture(autouse=True)
def _short_polls(monkeypatch):
    monkeypatch.setattr(consumer, "_POLL_MS", 20)


@pytest.mark.parametrize("wrap", [partial, as_async])
def test_any_exception_fails_its_job_with_a_reason(wrap, server, client):
    reasons = {
        SystemExit(3): "SystemExit: 3",
        KeyboardInterrupt(): "KeyboardInterrupt",
        GeneratorExit(): "GeneratorExit",
        asyncio.CancelledError(): "CancelledError",
        StopIteration(): "StopIteration",
        StopAsyncIteration(): "StopAsyncIteration",
        BaseException("base"): "BaseException: base",
        Unprintable(): "Unprintable: <str() failed>",
        Falsy("empty"): "Falsy: empty",
        OSError("€" * 10**5): "OSError: " + "€" * 338,
        BaseExceptionGroup("two", [ExceptionGroup("", [OSError(1)]), SystemExit(2)]): (
            "BaseExceptionGroup: two (2 sub-exceptions): OSError: 1; SystemExit: 2"
        ),
    }
    errors, expected = list(reasons), list(reasons.values())
    if wrap is as_async:  # Python itself converts this one.
        expected[4] = "RuntimeError: coroutine raised StopIteration"

    def handler(job):
        if int(job["n"]) < len(errors):
            raise errors[int(job["n"])]

    letters = run_jobs(server, client, wrap(handler), len(errors) + 1)

    assert [letter["reason"] for letter in letters] == expected


def test_a_long_reason_keeps_the_exception_and_the_end_of_the_traceback(server, client):
    def handler(_):
        error = OSError("busy")
        error.add_note("€" * 10**4 + " the end")
        raise error

    (letter,) = run_jobs(server, client, handler, 1)

    assert letter["reason"] == "OSError: busy"
    assert letter["traceback"].endswith("€" * 5000 + " the end")


def test_surrogates_in_a_reason_are_escaped(server, client, caplog):
    caplog.set_level("ERROR", "felixresp.worker")  # xdist cannot send such a log.

    def handler(_):
        msg = "\ud800\udcff\r\n"
        raise OSError(msg)

    (letter,) = run_jobs(server, client, handler, 1)

    assert letter["reason"] == "OSError: \\ud800\\udcff\r\n"


@pytest.mark.parametrize(
    "wrap",
    [
        as_generator,
        as_async_generator,
        as_callable_object,
        as_forgotten_await,
        as_future,
        lambda function: partial(as_async(function)),
        lambda function: lambda job: as_async(function)(job),  # noqa: PLW0108
    ],
)
def test_a_job_is_settled_only_after_its_code_ran(wrap, server, client):
    ran = []

    def handler(job):
        ran.append(job["n"])
        if job["n"] == "0":
            raise LookupError(0)

    letters = run_jobs(server, client, wrap(handler), 2)

    assert ran == ["0", "1"]
    assert [letter["reason"] for letter in letters] == ["LookupError: 0"]


def test_a_result_that_awaits_to_itself_is_a_result(server, client):
    class Model:
        def __await__(self):
            yield from ()
            return self

    assert run_jobs(server, client, lambda _: Model(), 1) == []


async def cancels_all_tasks():
    for task in asyncio.all_tasks():
        task.cancel()
    await asyncio.sleep(0)


async def exits_in_a_task():
    async def leave():
        sys.exit(1)

    await asyncio.create_task(leave())


async def stops_the_loop():
    asyncio.get_running_loop().stop()
    await asyncio.sleep(0)
    raise OSError


@pytest.mark.parametrize(
    ("misdeed", "reason"),
    [
        (cancels_all_tasks, "CancelledError"),
        (exits_in_a_task, "SystemExit: 1"),
        (stops_the_loop, "OSError"),
    ],
)
def test_a_handler_cannot_end_the_event_loop(misdeed, reason, server, client):
    async def handler(job):
        if job["n"] == "0":
            await misdeed()

    letters = run_jobs(server, client, handler, 2)

    assert [letter["reason"] for letter in letters] == [reason]


def test_a_handler_may_change_its_job(server, client):
    def handler(job):
        job.id = job.receipt = "mine"
        if job.pop("n") == "0":
            raise OSError

    letters = run_jobs(server, client, handler, 2)

    assert [letter["reason"] for letter in letters] == ["OSError"]


def test_give_up_on_looks_into_exception_groups(server, client):
    def handler(job):
        other = KeyError() if job["n"] == "0" else OSError()
        raise ExceptionGroup("", [LookupError(), other])  # noqa: EM101

    letters = run_jobs(server, client, handler, 2, give_up_on=LookupError)

    assert [letter["cause"] for letter in letters] == ["consumer", "attempts"]


@pytest.mark.parametrize("wrap", [partial, as_async])
def test_the_claim_of_a_blocking_handler_is_renewed(wrap, server, client, monkeypatch):
    monkeypatch.setattr(module, "RENEW_S", 0.01)

    def deadline(job):
        return fields(client.execute_command("XEXPLAIN jobs workers", job.id))["until"]

    def handler(job):
        first = deadline(job)
        until(lambda: deadline(job) != first)

    assert run_jobs(server, client, wrap(handler), 1) == []


def test_run_async_shares_its_loop_and_context_and_can_be_cancelled(server, client):
    worker, began = Worker(server.url), threading.Event()
    variable = contextvars.ContextVar("variable")
    seen = []

    @worker.on("jobs")
    async def handler(_):
        seen.extend([asyncio.get_running_loop(), variable.get()])
        began.set()
        await asyncio.Event().wait()

    async def main():
        variable.set("of the program")
        task = asyncio.create_task(worker.run_async())
        await asyncio.to_thread(began.wait, WAIT_S)
        task.cancel()
        await asyncio.wait([task], timeout=WAIT_S)
        assert task.cancelled()
        assert seen == [asyncio.get_running_loop(), "of the program"]

    client.execute_command("XGROUP CONFIG SET jobs workers max-attempts 1")
    client.xadd("jobs", {"n": 1})

    asyncio.run(main())

    until(lambda: dead_letters(client))
    assert dead_letters(client)[0]["reason"] == "CancelledError"
