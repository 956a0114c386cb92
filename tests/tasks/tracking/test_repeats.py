"""What an enqueue with ``once`` tells its caller and its hooks."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, contextmanager

import pytest
import redis

from felixresp.tasks import connection


@pytest.fixture(params=["plain", "async"])
def enqueue(request, app):
    if request.param == "plain":
        return lambda *calls: app.enqueue_many(calls)
    return lambda *calls: asyncio.run(app.aenqueue_many(calls))


def test_only_a_repeat_says_so(echo, enqueue):
    a, b, unique = echo.using(once="a"), echo.using(once="b"), echo.using(unique="u")

    jobs = enqueue(a.prepare()) + enqueue(a.prepare())
    jobs += enqueue(*(task.prepare() for task in (b, a, b, echo, unique, unique)))

    assert [at for at, job in enumerate(jobs) if job.is_repeat] == [1, 3, 4]
    assert not echo.find("a").is_repeat


def test_a_resend_is_no_repeat(app, client, echo, enqueue, monkeypatch):
    app.set_up("default")
    round_trip, lost = connection._round_trip, []

    def lose_the_first_reply(link, commands):
        replies = round_trip(link, commands)
        if commands and not lost:
            lost.extend(replies)
            raise redis.ConnectionError
        return replies

    monkeypatch.setattr(connection, "_round_trip", lose_the_first_reply)
    (job,) = enqueue(echo.using(once="a").prepare())

    assert job.id in lost[0]
    assert (job.is_repeat, client.xlen("default")) == (False, 1)


def test_one_call_that_is_enqueued_again(echo, enqueue):
    call = echo.using(once="a").prepare()

    jobs = enqueue(call, call) + enqueue(call)

    assert [job.is_repeat for job in jobs] == [False, True, True]
    assert len({job.id for job in jobs}) == 1


@pytest.mark.parametrize("was_repeat", [False, True])
def test_an_old_call_gets_no_old_result(echo, enqueue, worker, was_repeat):
    if was_repeat:
        echo.using(once="a").enqueue()
    call = echo.using(once="a").prepare("new")
    (old,) = enqueue(call)
    old.cancel(any_state=True)
    old.free_name()

    (new,) = enqueue(call)

    assert (new.id == old.id, new.is_repeat) == (False, False)
    worker.run_until_empty()
    assert new.result(0) == "new"


@pytest.mark.parametrize("kind", ["plain", "async"])
def test_hooks_get_the_real_id(app, echo, enqueue, kind):
    noted = []

    @contextmanager
    def plain(message):
        yield
        noted.append(message.id)

    @asynccontextmanager
    async def awaiting(message):
        yield
        noted.append(message.id)

    app.around_enqueue(plain if kind == "plain" else awaiting)
    named = echo.using(once="a")
    call = named.prepare()
    jobs = enqueue(call) + enqueue(named.prepare(), call)

    assert noted == [jobs[0].id] * 3
    assert [job.is_repeat for job in jobs] == [False, True, True]
