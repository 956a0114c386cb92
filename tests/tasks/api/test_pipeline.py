"""Concurrent aenqueue calls share round trips, and nothing else."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import time
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from datetime import timedelta
from threading import Event, Lock, Semaphore
from types import SimpleNamespace

import pytest
import redis

from felixresp.tasks import Job, QueueFull, connection, pipeline
from felixresp.tasks.opentelemetry import instrument
from tests.support.waiting import WAIT_S, until


class Wire:
    """Sees an App's round trips, and holds those that add to the stream mail."""

    def __init__(self, app, monkeypatch):
        self.batches = []  # The XADDs of each.
        self.is_open = Event()
        self.is_open.set()
        self.after_reply = lambda: None
        self._arrived = Semaphore(0)
        self._send = app.server._send_once
        monkeypatch.setattr(app.server, "_send_once", self._send_once)

    def _send_once(self, commands, then):
        adds = [words for words in commands if words[:2] == ("XADD", "mail")]
        if not adds:
            return self._send(commands, then)
        self.batches.append(adds)
        if not self.is_open.is_set():
            self._arrived.release()
            assert self.is_open.wait(WAIT_S)
        replies = self._send(commands, then)
        self.after_reply()
        return replies

    async def hold(self, call):
        """Start the call, and keep it in flight: later ones gather behind it."""
        self.is_open.clear()
        held = asyncio.ensure_future(call)
        assert await asyncio.to_thread(self._arrived.acquire, timeout=WAIT_S)
        return held

    async def together(self, first, *calls):
        """Return the outcomes of ``calls``, which all wait behind ``first``."""
        held = await self.hold(first)
        rest = asyncio.gather(*calls, return_exceptions=True)
        await asyncio.sleep(0)
        self.is_open.set()
        await held
        return await rest


@pytest.fixture
def echo(app):
    task = app.task(name="echo", queue="mail")(lambda value: value)
    app.set_up("mail")
    yield task
    wait_for_threads(app)  # Or a late job would reach the next test.


def wait_for_threads(app):
    until(lambda: not any(one._is_sending for one in app.server.pipelines.values()))


@pytest.fixture
def wire(app, echo, monkeypatch):  # noqa: ARG001
    wire = Wire(app, monkeypatch)
    yield wire
    wire.is_open.set()


def run(coroutine):
    return asyncio.run(asyncio.wait_for(coroutine, WAIT_S))


def values(client, stream="mail"):
    return [json.loads(fields["args"])[0] for _, fields in client.xrange(stream)]


def kinds(outcomes):
    return [type(outcome) for outcome in outcomes]


def test_calls_share_round_trips_of_at_most_100_in_their_order(echo, wire, client):
    jobs = run(wire.together(*map(echo.aenqueue, range(251))))

    assert list(map(len, wire.batches)) == [1, 100, 100, 50]
    assert values(client) == list(range(251))
    assert [job.id for job in jobs] == [f["id"] for _, f in client.xrange("mail")][1:]


def test_a_round_trip_is_limited_in_bytes(echo, wire):
    text = "é" * (pipeline.BATCH_BYTES_MAX // 5)

    run(wire.together(*map(echo.aenqueue, [text] * 6)))

    assert list(map(len, wire.batches)) == [1, 2, 2, 1]


def test_many_calls_keep_their_order_and_share_with_others(app, echo, wire, client):
    many = app.aenqueue_many(map(echo.prepare, range(2, 152)))
    run(wire.together(echo.aenqueue(0), echo.aenqueue(1), many))

    assert list(map(len, wire.batches)) == [1, 1, 100, 50]
    assert values(client) == list(range(152))


def test_a_full_queue_refuses_only_the_calls_beyond_its_limit(app, echo, wire):
    app.configure_queue("mail", max_backlog=3)
    app.set_up("mail")
    later = echo.using(run_after=timedelta(hours=1))

    outcomes = run(wire.together(*map(echo.aenqueue, range(5)), later.aenqueue(5)))

    assert kinds(outcomes) == [Job, Job, QueueFull, QueueFull, Job]
    assert outcomes[-1].cancel()


def test_a_refusal_touches_no_other_call(app, echo, client, server, monkeypatch):
    app.configure_queue("list")
    app.configure_queue("secret")
    client.lpush("list", "a")
    client.execute_command("ACL SETUSER adder reset on >secret ~mail ~list +xadd")
    app.url = server.url.replace("//", "//adder:secret@")
    options = {"queue": "list"}, {"queue": "secret"}, {"key": "\ud800"}, {}
    calls = [echo.using(**own).aenqueue(n) for n, own in enumerate(options, 1)]
    calls += echo.using(unique="a").aenqueue(5), echo.aenqueue(6)
    client.execute_command("ACL SETUSER adder +multi +exec")

    outcomes = run(Wire(app, monkeypatch).together(echo.aenqueue(0), *calls))

    assert "list is no stream" in str(outcomes[0])
    denied = redis.exceptions.NoPermissionError
    assert kinds(outcomes[1:]) == [denied, UnicodeEncodeError, Job, denied, Job]
    assert values(client) == [0, 4, 6]


def test_unique_calls_of_one_round_trip_find_their_twins(echo, wire, client):
    calls = [echo.using(unique=u).aenqueue(n) for n, u in enumerate(["", *"aba", ""])]

    jobs = run(wire.together(*calls))

    assert jobs[0].id == jobs[2].id
    assert len({job.id for job in jobs}) == 3
    assert values(client) == [0, 1, 2, 4]


def test_hooks_run_around_each_call_in_its_context(app, echo, client):
    tenant, seen = ContextVar("tenant"), []

    @app.around_enqueue
    @asynccontextmanager
    async def outer(message):
        message.headers["tenant"] = tenant.get()
        try:
            yield
        finally:
            seen.append(asyncio.current_task().get_name())

    @app.around_enqueue
    @asynccontextmanager
    async def inner(_):
        if tenant.get() == "b":
            raise PermissionError
        yield

    async def enqueue(name):
        tenant.set(name)
        return await echo.aenqueue(name)

    async def main():
        calls = [asyncio.create_task(enqueue(name), name=name) for name in "abc"]
        return await asyncio.gather(*calls, return_exceptions=True)

    assert kinds(run(main())) == [Job, PermissionError, Job]
    assert sorted(seen) == list("abc")
    headers = [json.loads(fields["headers"]) for _, fields in client.xrange("mail")]
    assert headers == [{"tenant": "a"}, {"tenant": "c"}]


def test_a_plain_hook_may_block(app, echo, client):
    tenant, lock, loops = ContextVar("tenant"), Lock(), set()

    @app.around_enqueue
    @contextmanager
    def one_at_a_time(message):
        assert lock.acquire(timeout=WAIT_S)
        message.headers["tenant"] = tenant.get()
        yield
        lock.release()

    @app.around_enqueue
    @asynccontextmanager
    async def note_the_loop(_):
        loops.add(asyncio.get_running_loop())
        yield

    async def main():
        tenant.set("a")
        await asyncio.gather(*map(echo.aenqueue, range(3)))
        return asyncio.get_running_loop()

    assert loops == {run(main())}
    headers = [json.loads(fields["headers"]) for _, fields in client.xrange("mail")]
    assert headers == [{"tenant": "a"}] * 3


def test_traced_calls_share_round_trips(app, echo, wire):
    instrument(app)

    run(wire.together(*map(echo.aenqueue, range(41))))

    assert list(map(len, wire.batches)) == [1, 40]


def test_a_cancelled_call_is_not_sent_and_cancels_no_other(echo, wire, client):
    async def main():
        sent = await wire.hold(echo.aenqueue(0))
        calls = [asyncio.create_task(echo.aenqueue(n)) for n in (1, 2, 3)]
        await asyncio.sleep(0)
        sent.cancel()
        calls.pop(1).cancel()
        wire.is_open.set()
        await asyncio.gather(*calls)

    run(main())

    assert values(client) == [0, 1, 3]


def test_a_call_that_is_cancelled_while_connecting_is_not_sent(
    app, echo, client, monkeypatch
):
    connect, began, may_go_on = app.server._connect, Event(), Event()

    def connect_slowly():
        began.set()
        assert may_go_on.wait(WAIT_S)
        return connect()

    async def main():
        call = asyncio.create_task(echo.aenqueue(0))
        assert await asyncio.to_thread(began.wait, WAIT_S)
        call.cancel()
        may_go_on.set()
        await echo.aenqueue(1)

    app.close()
    monkeypatch.setattr(app.server, "_connect", connect_slowly)
    run(main())

    assert values(client) == [1]


def test_a_stalled_queue_holds_up_no_other(app, echo, wire, client):
    app.configure_queue("other")

    async def main():
        await wire.hold(echo.aenqueue(0))
        await echo.using(queue="other").aenqueue(1)

    run(main())

    assert (values(client), values(client, "other")) == ([], [1])


@pytest.mark.slow(everywhere=True)
def test_a_job_that_the_server_hangs_up_on_holds_up_no_other(app, echo, client):
    app.enqueue_timeout = 90

    async def main():
        large = asyncio.create_task(echo.aenqueue("x" * (16 << 20)))
        await asyncio.gather(*map(echo.aenqueue, range(3)))
        large.cancel()

    client.config_set("proto-max-bulk-len", 1 << 20)
    try:
        run(main())
    finally:
        wait_for_threads(app)
        client.config_set("proto-max-bulk-len", 512 << 20)

    assert values(client) == [0, 1, 2]


def test_resends_add_no_second_job(echo, wire, client):
    def lose_two_of_three_replies():
        if len(wire.batches) % 3:
            raise redis.ResponseError("TRYAGAIN")  # noqa: EM101

    wire.after_reply = lose_two_of_three_replies
    outcomes = run(wire.together(*map(echo.aenqueue, range(251))))

    assert set(kinds(outcomes)) == {Job}
    assert values(client) == list(range(251))
    # A try that arrives late must still find its jobs in the window.
    assert len({batch[0][4] for batch in wire.batches}) == 4


@pytest.fixture
def clock(monkeypatch):
    """The seconds by which the App's time is ahead."""
    clock = SimpleNamespace(ahead=0, sleep=time.sleep)
    clock.monotonic = lambda: time.monotonic() + clock.ahead
    for module in (connection, pipeline):
        monkeypatch.setattr(module, "time", clock)
    return clock


def test_answered_callers_join_the_next_round_trip(app, echo, wire, clock, monkeypatch):
    monkeypatch.setattr(pipeline, "_LINGER_MAX_S", WAIT_S)
    app.enqueue_timeout = 90

    def take_a_minute():
        clock.ahead += 60

    async def produce():
        for n in range(3):
            await echo.aenqueue(n)

    wire.after_reply = take_a_minute
    run(wire.together(echo.aenqueue(0), *(produce() for _ in range(40))))

    assert list(map(len, wire.batches)) == [1, 40, 40, 40]


def test_calls_behind_a_stalled_one_wait_only_their_own_time(app, echo, wire, client):
    app.enqueue_timeout = 0

    async def main():
        held = await wire.hold(echo.aenqueue(0))
        calls = map(echo.aenqueue, range(1, 300))
        return await asyncio.gather(held, *calls, return_exceptions=True)

    assert set(kinds(run(main()))) == {redis.TimeoutError}
    wire.is_open.set()
    wait_for_threads(app)
    assert values(client) == [0]


def test_each_call_of_a_batch_is_resent_until_its_own_deadline(app, echo, wire, clock):
    app.enqueue_timeout = 90

    def fail_once_late():
        if len(wire.batches) == 2:
            clock.ahead = 100
            raise redis.ResponseError("TRYAGAIN")  # noqa: EM101

    async def main():
        held = await wire.hold(echo.aenqueue(0))
        early = asyncio.create_task(echo.aenqueue(1))
        await asyncio.sleep(0)
        clock.ahead = 60
        late = asyncio.create_task(echo.aenqueue(2))
        await asyncio.sleep(0)
        clock.ahead = 0
        wire.is_open.set()
        return await asyncio.gather(held, early, late, return_exceptions=True)

    wire.after_reply = fail_once_late

    assert kinds(run(main())) == [Job, redis.ResponseError, Job]


def test_the_time_in_a_backlog_is_no_outage(app, echo, wire, clock):
    app.enqueue_timeout = 90

    def take_a_minute_and_fail_once():
        if len(wire.batches) == 4:
            raise redis.ResponseError("TRYAGAIN")  # noqa: EM101
        clock.ahead += 60

    wire.after_reply = take_a_minute_and_fail_once
    outcomes = run(wire.together(*map(echo.aenqueue, range(251))))

    assert set(kinds(outcomes)) == {Job}


PROGRAM = """
import asyncio, os, sys, warnings
from felixresp.tasks import App

warnings.filterwarnings("ignore", ".*fork", DeprecationWarning)
app = App(sys.argv[1])
echo = app.task(name="echo", queue="mail")(lambda value: value)

async def main(value):
    await asyncio.gather(*(echo.aenqueue(value) for _ in range(5)))
    for _ in range(5):  # The end of the loop cancels these.
        asyncio.create_task(echo.aenqueue("left"))
    await asyncio.sleep(0)

asyncio.run(main("first"))
if not (child := os.fork()):
    asyncio.run(main("child"))
    os._exit(0)
asyncio.run(main("second"))
sys.exit(os.waitpid(child, 0)[1])
"""


@pytest.mark.slow
def test_loops_may_close_and_the_process_may_fork(server, client):
    command = sys.executable, "-X", "dev", "-c", PROGRAM, server.url

    done = subprocess.run(command, capture_output=True, check=True, timeout=120)

    assert done.stderr == b""
    found = sorted(value for value in values(client) if value != "left")
    assert found == sorted(["first", "child", "second"] * 5)
