"""The test worker reads delays rightly when the test's or the server's clock is off."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from datetime import UTC, datetime, timedelta

import freezegun
import pytest
import time_machine

from felixresp.tasks import App, Retry, current_job, outbox_sql
from felixresp.tasks.testing import InlineWorker

pytestmark = pytest.mark.slow(everywhere=True)

HOUR = timedelta(hours=1)
FREEZERS = {
    "freezegun": freezegun.freeze_time,
    "time-machine": lambda when: time_machine.travel(when, tick=False),
}


@pytest.fixture(params=[(name, year) for name in FREEZERS for year in (2020, 2200)])
def frozen(request):
    name, year = request.param
    with FREEZERS[name](datetime(year, 1, 1, tzinfo=UTC)):
        yield


def hours(attempts):
    return [(one.task, round(one.after_s / 3600)) for one in attempts]


@pytest.mark.usefixtures("frozen")
def test_delays_times_retries_and_sleeps_keep_their_order(app, worker):
    def task(name, function=lambda: None):
        return app.task(name=name)(function)

    def charge():
        if current_job().attempt == 1:
            raise Retry(5 * HOUR)

    task("time").using(run_after=datetime.now(UTC) + 3 * HOUR).enqueue()
    task("delay").using(run_after=2 * HOUR).enqueue()
    task("past").using(run_after=datetime.now(UTC) - HOUR).enqueue()
    task("retry", charge).enqueue()
    task("sleep", lambda: current_job().sleep("nap", 4 * HOUR)).enqueue()

    ran = hours(worker.run_until_empty())

    assert sorted(ran[:2]) == [("past", 0), ("retry", 0)]
    assert ran[2:] == [("delay", 2), ("time", 3), ("sleep", 4), ("retry", 5)]


@pytest.mark.usefixtures("frozen")
def test_an_async_job_for_a_time_has_one_attempt_and_its_result(app, worker):
    @app.task(name="add")
    async def add(a: int, b: int) -> int:
        return a + b

    job = add.using(run_after=datetime.now(UTC) + HOUR, key="k").enqueue(1, 2)

    (attempt,) = worker.run_until_empty()

    assert (attempt.id, attempt.attempt) == (job.id, 1)
    assert job.result(timeout=0) == 3


@pytest.mark.usefixtures("frozen", "client")
def test_a_delay_in_the_outbox(server, tmp_path):
    def connect():
        return sqlite3.connect(tmp_path / "shop.db")

    with (
        closing(App(server.url, outbox=connect)) as app,
        closing(connect()) as database,
    ):
        database.execute(outbox_sql("sqlite"))
        remind = app.task(name="remind")(lambda: None)
        with database:
            remind.using(connection=database, run_after=2 * HOUR).enqueue()

        assert hours(InlineWorker(app).run_until_empty()) == [("remind", 2)]


def test_delays_and_times_follow_the_servers_clock(app, worker, client):
    now = datetime.now(UTC)
    waits = now + HOUR, 2 * HOUR, now + 23 * HOUR, 24 * HOUR
    for name, run_after in zip("abcd", waits, strict=True):
        app.task(name=name)(lambda: None).using(run_after=run_after).enqueue()
    client.execute_command("DEBUG ADVANCE", 20 * 3_600_000)
    try:
        ran = hours(worker.run_until_empty())
    finally:
        client.flushall()
        client.execute_command("DEBUG ADVANCE RESET")

    assert ran == [("a", 0), ("b", 0), ("c", 3), ("d", 4)]
