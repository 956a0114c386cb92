"""A job that is still a row of the outbox is not taken for gone."""

from __future__ import annotations

import sqlite3
from contextlib import closing

import pytest

from felixresp.tasks import ResultExpired, outbox_sql
from felixresp.tasks.job import status
from felixresp.tasks.outbox import lookup
from felixresp.tasks.outbox.relay import move_once

from .conftest import in_each_dialect


@pytest.fixture
def _no_job_is_young(monkeypatch):
    monkeypatch.setattr(status, "_SEARCH_EVERY_S", 0)


@in_each_dialect
@pytest.mark.usefixtures("_no_job_is_young")
def test_the_table_is_asked(shop, echo, worker):
    connection = shop.open()
    dropped = echo.using(connection=connection).enqueue()
    connection.rollback()
    job = echo.using(connection=connection).enqueue(7)
    connection.commit()

    job.refresh()
    assert (job.status, echo.get_result(job.id).status) == ("PENDING", "PENDING")
    with pytest.raises(ResultExpired):
        dropped.result(0)
    worker.run_until_empty()
    assert job.result(0) == 7


def test_a_young_job_may_be_in_an_open_transaction(shop, echo, monkeypatch):
    monkeypatch.setattr(status, "_SEARCH_EVERY_S", 600)
    monkeypatch.setattr(status, "_SEARCH_AFTER_S", 0)
    job = echo.using(connection=shop.open()).enqueue()

    with pytest.raises(TimeoutError):
        job.result(0.05)


@pytest.mark.usefixtures("_no_job_is_young")
def test_a_row_that_is_relayed_during_the_search(app, shop, echo, monkeypatch):
    (job,) = shop.commit(lambda link: [echo.using(connection=link).prepare()])

    def relay_first(connect, job_id):
        assert move_once(app) == 1
        return lookup.may_have_row(connect, job_id)

    monkeypatch.setattr(status, "may_have_row", relay_first)
    job.refresh()

    assert (job.status, shop.rows) == ("PENDING", 0)


def test_a_table_that_cannot_be_read(shop, echo, caplog):
    lookup._warn_once.cache_clear()
    shop.run("DROP TABLE felixresp_outbox")

    assert echo.get_result("order-17").status == "PENDING"
    assert "cannot read the outbox" in caplog.text


@pytest.mark.usefixtures("_no_job_is_young")
def test_a_database_in_memory_stays_open(app, echo):
    with closing(sqlite3.connect(":memory:")) as connection:
        connection.execute(outbox_sql("sqlite"))
        app.outbox = lambda: connection
        job = echo.using(connection=connection).enqueue()

        assert echo.get_result(job.id).status == "PENDING"
        connection.rollback()
        assert echo.get_result(job.id).status == "UNKNOWN"
