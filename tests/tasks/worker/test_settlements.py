"""The outcomes of jobs, and a server that does not take them."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager

import pytest

from felixresp.client.results import replace_failures
from felixresp.client.round_trips import run_trips
from felixresp.job_format import (
    cancelled_record,
    failed_result,
    result_key,
    successful_result,
)
from felixresp.tasks import JobFailed
from felixresp.tasks.execution import Settlement
from felixresp.tasks.worker.claims import Claims
from felixresp.tasks.worker.reconcile_loop import ReconcileLoop
from felixresp.worker.client import Client
from felixresp.worker.grace import Stopped
from tests.support.waiting import WAIT_S
from tests.tasks.worker.conftest import dead_letters

MIB = 2**20


@pytest.fixture
def strict(client):
    limits = client.config_get("proto-max-bulk-len", "client-query-buffer-limit")
    for name in limits:
        client.config_set(name, MIB)
    yield
    for name, value in limits.items():
        client.config_set(name, value)


@asynccontextmanager
async def holding(app, count):
    """Yields the worker's client, its claims, and so many jobs that it has."""
    app.set_up("default")
    for number in range(count):
        app.server.call("XADD", "default", f"1-{number}", "task", "a")
    pool = Client(app.url, is_stopping=lambda: False)
    reconcile_loop = ReconcileLoop(app, pool, "me", app.queue("default"), print)
    claims = Claims(
        reconcile_loop, pool, "me", "default", lambda *_: None, on_cancels=print
    )
    running = asyncio.create_task(claims.run())
    try:
        async with asyncio.timeout(WAIT_S):
            jobs = await claims.poll(count, block=False)
            claims.note_backlog(has_backlog=True)
            yield pool, claims, jobs
    finally:
        running.cancel()
        await pool.close()


def succeed(claims, job, size, ttl_s=60):
    text = f'"{"x" * size}"'
    key = result_key("default", job.job_id)
    result = successful_result(key, ttl_s, text, job.entry_id)
    claims.settle(job, Settlement("ACK", result))


async def all_settled(claims):
    while claims.held:
        await claims.wait_for_release()


@pytest.mark.usefixtures("strict")
@pytest.mark.parametrize("with_poll", [False, True])
def test_only_a_result_above_the_servers_limits_fails(app, client, with_poll):
    """The small ones are above the limit of a transaction together."""
    task = app.task(name="a")(lambda: None)

    async def main():
        async with holding(app, 11) as (_, claims, jobs):
            for job in jobs:
                succeed(claims, job, 2 * MIB if job.entry_id == "1-0" else MIB // 5)
            if with_poll:
                assert await claims.poll(1, block=False) == []
            await all_settled(claims)

    asyncio.run(main())

    with pytest.raises(JobFailed, match=r"SerializationError.*proto-max-bulk-len"):
        task.get_result("1-0").result(0)
    assert [letter["id"] for letter in dead_letters(client, 1)] == ["1-0"]
    for number in range(1, 11):
        assert len(task.get_result(f"1-{number}").result(0)) == MIB // 5


def test_an_ack_beside_a_result_outlasts_a_full_disk(app, client, monkeypatch):
    async def main():
        async with holding(app, 2) as (pool, claims, jobs):
            send_once = pool.send_once

            async def refuse_once(commands):
                monkeypatch.setattr(pool, "send_once", send_once)
                refusal = "EVAL", "return redis.error_reply('MISCONF full')", 0
                same = [one if one == ("EXEC",) else refusal for one in commands]
                return await send_once(same)

            monkeypatch.setattr(pool, "send_once", refuse_once)
            succeed(claims, jobs[0], 1)
            succeed(claims, jobs[1], 1, ttl_s=0)
            await all_settled(claims)

    asyncio.run(main())

    assert client.xpending("default", "workers")["pending"] == 0


def test_a_redelivery_that_the_ack_overtakes_does_not_start(app, client, monkeypatch):
    async def main():
        async with holding(app, 1) as (pool, claims, (job,)):
            client.execute_command("XNACK default workers FAIL IDS 1 1-0 DELAY 0")
            send = pool.send

            async def answer_late(commands, grace_s):
                monkeypatch.setattr(pool, "send", send)
                replies = await send(commands, grace_s=grace_s)
                assert replies[-1][0][0] == job.entry_id
                succeed(claims, job, 1)
                await all_settled(claims)
                return replies

            monkeypatch.setattr(pool, "send", answer_late)
            assert await claims.poll(1, block=False) == []

    asyncio.run(main())


def test_a_poll_with_settlements_waits_once_for_a_hung_server(app, monkeypatch):
    polls = []

    async def give_up(commands, *_, **__):
        polls.extend(command for command in commands if command[0] == "XPOLL")
        raise Stopped

    async def main():
        async with holding(app, 1) as (pool, claims, (job,)):
            monkeypatch.setattr(pool, "send", give_up)
            monkeypatch.setattr(pool, "send_once", give_up)
            succeed(claims, job, 1)
            assert await claims.poll(1, block=False) is None

    asyncio.run(main())

    assert len(polls) == 1


def test_a_failure_replaces_only_a_failure_and_only_with_the_claim(app, client):
    keys = [result_key("default", f"1-{number}") for number in range(5)]
    old, new = (failed_result("", 60, text).record for text in ("old", "new"))
    success = successful_result("", 60, "1", "").record
    before = [old, old, old, success, cancelled_record()]
    client.mset(dict(zip(keys, before, strict=True)))

    async def main():
        async with holding(app, 5) as (_, claims, jobs):
            client.xclaim("default", "workers", "other", 0, ["1-2"])
            for key, job in zip(keys, jobs, strict=True):
                mode = "ACK" if job.entry_id == "1-1" else "FATAL"  # It has expired.
                claims.settle(job, Settlement(mode, failed_result(key, 60, "new")))
            await all_settled(claims)

    asyncio.run(main())

    assert client.mget(keys) == [new, new, *before[2:]]
    assert client.ttl(keys[0]) > 0


def test_a_success_that_comes_just_before_the_newer_failure_stays(app, client):
    success = successful_result("key", 60, "1", "").record
    client.set("key", failed_result("key", 60, "old").record)

    def send(commands):
        replies = app.server.send(commands)
        if commands[0][0] == "GET":
            client.set("key", success)
        return replies

    run_trips(replace_failures([failed_result("key", 60, "new")]), send)

    assert client.get("key") == success
