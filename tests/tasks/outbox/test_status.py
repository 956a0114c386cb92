"""A job that is still a row of the outbox is not taken for gone."""

from __future__ import annotations

import sqlite3
import threading
from contextlib import closing

import pytest
import sqlalchemy

from felixresp.tasks import ResultExpired, outbox_sql
from felixresp.tasks.job import status
from felixresp.tasks.outbox import lookup
from felixresp.tasks.outbox.relay import move_once
from tests.support.waiting import WAIT_S

from .conftest import in_each_dialect
from .test_enqueue import DRIVERS, url_with


@pytest.fixture
def _no_job_is_young(monkeypatch):
    monkeypatch.setattr(status, "_SEARCH_EVERY_S", 0)


@pytest.fixture(autouse=True)
def _waits_for_the_database(monkeypatch):
    monkeypatch.setattr(lookup, "_ANSWER_S", WAIT_S)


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
    with closing(sqlite3.connect(":memory:", check_same_thread=False)) as connection:
        connection.execute(outbox_sql("sqlite"))
        app.outbox = lambda: connection
        job = echo.using(connection=connection).enqueue()

        assert echo.get_result(job.id).status == "PENDING"
        connection.rollback()
        assert echo.get_result(job.id).status == "UNKNOWN"


@in_each_dialect
def test_a_pool_gets_its_connection_back(app, shop, echo, monkeypatch):
    url = url_with(shop, DRIVERS[shop.dialect])
    engine = sqlalchemy.create_engine(url, pool_size=1, max_overflow=0)
    app.outbox = engine.raw_connection
    with engine.connect() as held:
        first = held.connection.dbapi_connection
        with monkeypatch.context() as patch:
            patch.setattr(lookup, "_ANSWER_S", 0.05)
            assert echo.get_result("order-17").status == "PENDING"

    assert echo.get_result("order-17").status == "UNKNOWN"
    with engine.connect() as again:
        assert again.connection.dbapi_connection is first
    engine.dispose()


def test_a_shared_connection_keeps_its_transaction(app, shop, echo):
    engine = sqlalchemy.create_engine(shop.url, poolclass=sqlalchemy.StaticPool)
    app.outbox = engine.raw_connection
    with engine.connect() as connection:
        for end in connection.rollback, connection.commit:
            echo.using(connection=connection).enqueue()
            assert echo.get_result("order-17").status == "UNKNOWN"
            end()

    assert shop.rows == 1
    engine.dispose()


def test_the_callers_thread_opens_no_connection(app, shop, echo):
    """There, Django would return the connection with the caller's transaction."""
    threads = []
    app.outbox = lambda: threads.append(threading.current_thread()) or shop.connect()

    assert echo.get_result("order-17").status == "UNKNOWN"
    assert threads
    assert threading.current_thread() not in threads
