"""A job is a row of the caller's transaction, with each library."""

from __future__ import annotations

import asyncio
import json
import sqlite3
import threading
import time
from contextlib import closing, contextmanager
from dataclasses import fields, replace
from datetime import timedelta

import aiosqlite
import psycopg
import pytest
import sqlalchemy
from pydantic import BaseModel
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

from felixresp.tasks import App, JobStatus, Message, outbox_sql
from felixresp.tasks.job.locator import scheduled_jobs
from felixresp.tasks.outbox.relay import move_once
from felixresp.tasks.testing import InlineWorker
from tests.support.server_process import HOST, free_port
from tests.support.waiting import WAIT_S, until

from .conftest import DIALECTS, arguments, entries, in_each_dialect, only

DRIVERS = {"sqlite": "pysqlite", "postgresql": "psycopg", "mysql": "pymysql"}
TEXT = "%s ? :id ' \\ \N{GRINNING FACE}"


class Patch(BaseModel):
    name: str = ""
    active: bool = True


def url_with(shop, driver):
    return shop.url.replace(":", f"+{driver}:", 1)


def check_transactions(connection, echo, worker):
    bound = echo.using(connection=connection)
    dropped = bound.enqueue("dropped")
    connection.rollback()
    kept = bound.enqueue(TEXT)
    assert worker.run_until_empty() == []
    connection.commit()

    assert [attempt.id for attempt in worker.run_until_empty()] == [kept.id]
    assert kept.result(0) == TEXT
    assert echo.get_result(dropped.id).status is JobStatus.PENDING


async def acheck_transactions(connection, app, echo):
    bound, worker = echo.using(connection=connection), InlineWorker(app)
    await bound.aenqueue("dropped")
    await connection.rollback()
    with pytest.raises(TypeError, match="is async: use aenqueue"):
        app.enqueue_many([echo.prepare("direct"), bound.prepare("refused")])
    kept = await app.aenqueue_many([bound.prepare(TEXT), bound.prepare(2)])
    assert await worker.arun_until_empty() == []
    await connection.commit()

    assert len(await worker.arun_until_empty()) == 2
    assert [job.result(0) for job in kept] == [TEXT, 2]


@in_each_dialect
def test_a_job_exists_if_its_transaction_commits(shop, echo, worker):
    check_transactions(shop.open(), echo, worker)

    assert shop.rows == 0


@in_each_dialect
def test_sqlalchemy(shop, app, echo, worker):
    engine = sqlalchemy.create_engine(url_with(shop, DRIVERS[shop.dialect]))
    app.outbox = engine.raw_connection

    for handle in engine.connect(), Session(engine), engine.raw_connection():
        check_transactions(handle, echo, worker)
        handle.close()
    with pytest.raises(TypeError, match="type Engine: pass a connection"):
        echo.using(connection=engine)
    engine.dispose()


@pytest.mark.parametrize("dialect", DIALECTS[:2])
def test_async_connections(shop, app, echo):
    is_sqlite = shop.dialect == "sqlite"

    async def run():
        if is_sqlite:
            own = aiosqlite.connect(*shop.connect.args)
        else:
            own = await psycopg.AsyncConnection.connect(shop.url)
        driver = "aiosqlite" if is_sqlite else "psycopg"
        engine = create_async_engine(url_with(shop, driver))
        for handle in own, engine.connect(), AsyncSession(engine):
            async with handle as connection:
                await acheck_transactions(connection, app, echo)
        await engine.dispose()

    asyncio.run(run())


def test_aenqueue_takes_a_plain_connection_too(shop, echo, worker):
    connection = shop.open()

    job = asyncio.run(echo.using(connection=connection).aenqueue(1))
    assert worker.run_until_empty() == []
    connection.commit()
    worker.run_until_empty()

    assert job.result(0) == 1


def test_a_connection_may_be_a_tracers_proxy(shop, app, echo, worker):
    class Proxy:
        """As those of wrapt, which OpenTelemetry uses, it has its target's class."""

        __class__ = sqlite3.Connection

        def __init__(self):
            self._target = shop.connect()

        def __getattr__(self, name):
            return getattr(self._target, name)

    app.outbox = Proxy
    with closing(Proxy()) as connection:
        check_transactions(connection, echo, worker)


def test_the_server_is_not_needed(shop, app, echo):
    app.url = f"redis://{HOST}:{free_port()}"

    shop.commit(lambda connection: [echo.using(connection=connection).prepare()])

    assert shop.rows == 1


@in_each_dialect
def test_all_of_a_message_survives_the_row(shop, app, client):
    @app.task(queue="mail", priority=-7)
    def change(patch: Patch, text: str) -> list[str]:
        return [*patch.model_fields_set, text]

    @app.around_enqueue
    @contextmanager
    def trace(message):
        message.headers["trace"] = f"{TEXT}\0"
        message.run_after = str(10**12)
        yield

    connection = shop.open()
    bound = change.using(connection=connection, key=TEXT, unique="a", unique_per="task")
    call = bound.prepare(Patch(name="ann"), text=f"{TEXT}\0")
    (job,) = app.enqueue_many([call])
    connection.commit()
    move_once(app)

    (entry,) = entries(client, "mail")
    assert Message.read("mail", "", entry) == call.message
    empty = {one.name for one in fields(Message) if not getattr(call.message, one.name)}
    assert empty == {"due_at", "parent", "once"}  # No job with these is ever a row.
    InlineWorker(app).run_until_empty()
    assert job.result(0) == ["name", f"{TEXT}\0"]


def test_a_delay_counts_from_the_call_and_a_row_cannot_be_cancelled(shop, app, echo):
    later, before = echo.using(run_after=timedelta(hours=1)), time.time()
    (job,) = shop.commit(lambda c: [later.using(connection=c).prepare()])
    after = time.time()

    assert not job.cancel()
    move_once(app)
    (scheduled,) = scheduled_jobs(app.server, "default")
    assert before <= scheduled["due"] / 1000 - 3600 <= after + 0.002
    assert job.cancel()


def test_a_job_that_a_twin_absorbs_gets_no_result(shop, echo, worker):
    once = echo.using(unique="a")
    jobs = shop.commit(lambda c: map(once.using(connection=c).prepare, (1, 2)))

    worker.run_until_empty()

    assert [echo.get_result(job.id).is_finished for job in jobs] == [True, False]
    assert shop.rows == 0


@only("postgresql")
@pytest.mark.parametrize("is_async", [False, True])
def test_a_batch_mixes_connections_and_direct_calls(shop, app, echo, client, is_async):
    kept, dropped = shop.open(), shop.open()
    tasks = echo.using(connection=kept), echo, echo.using(connection=dropped)
    calls = [tasks[number % 3].prepare(number) for number in range(210)]

    jobs = (
        asyncio.run(app.aenqueue_many(calls)) if is_async else app.enqueue_many(calls)
    )
    kept.commit()
    dropped.rollback()
    move_once(app)

    assert [job.id for job in jobs] == [call.message.id for call in calls]
    assert arguments(client) == [*map(str, [*range(1, 210, 3), *range(0, 210, 3)])]


def test_a_blocking_hook_leaves_the_loop_and_the_insert_does_not(shop, app, echo):
    connection, events, go_on = shop.open(), [], threading.Event()

    @app.around_enqueue
    @contextmanager
    def wait(message):
        events.append(threading.get_ident())
        assert go_on.wait(WAIT_S)
        message.headers["seen"] = "yes"
        try:
            yield
        finally:
            events.append(threading.get_ident())

    async def run():
        cancelled = asyncio.create_task(echo.using(connection=connection).aenqueue(1))
        await asyncio.to_thread(until, lambda: events)
        cancelled.cancel()
        go_on.set()
        await asyncio.wait([cancelled])
        await echo.using(connection=connection).aenqueue(2)

    asyncio.run(run())
    connection.commit()

    ((args, headers),) = shop.run("SELECT args, headers FROM felixresp_outbox")
    assert (args, json.loads(headers)["seen"]) == ("[2]", "yes")
    assert events[::2] == events[1::2]
    assert threading.get_ident() not in events


def test_mistakes_are_refused_before_any_insert(shop, app, echo):
    connection = shop.open()
    app.configure_queue("q" * 201)

    for options in {"key": "a\0"}, {"unique": "\udc80"}, {"queue": "q" * 201}:
        with pytest.raises(ValueError, match=r"the outbox (cannot store|takes queue)"):
            echo.using(connection=connection).using(**options)
    for wrong in "shop.db", connection.cursor():
        with pytest.raises(TypeError, match="pass a connection of psycopg"):
            echo.using(connection=wrong)
    for wrong in "shop.db", connection:
        with pytest.raises(TypeError, match="outbox takes a function"):
            App(outbox=wrong)
    with pytest.raises(ValueError, match="pass one of postgresql, mysql, sqlite"):
        outbox_sql("oracle")
    with pytest.raises(ValueError, match=r"pass App\(url, outbox=\.\.\.\)"):
        replace(echo, app=App()).using(connection=connection)
    app.outbox = lambda: "shop.db"
    with pytest.raises(TypeError, match="let it return a new DB-API connection"):
        InlineWorker(app).run_until_empty()

    assert not connection.in_transaction


def test_the_test_worker_runs_what_jobs_insert(shop, app, echo, worker):
    @app.task
    def order():
        later = echo.using(run_after=timedelta(days=1))
        shop.commit(lambda c: [later.using(connection=c).prepare()])

    shop.commit(lambda c: [order.using(connection=c).prepare()])

    assert [attempt.task for attempt in worker.run_until_empty()] == [
        order.name,
        "echo",
    ]
