"""The relay's connection leaves the application's own transactions alone."""

from __future__ import annotations

import gc
import sqlite3
from contextlib import closing

import django.conf  # noqa: F401 - with it, the test worker looks for Django's connections
import pytest
import sqlalchemy
from sqlalchemy import text
from sqlalchemy.orm import Session
from sqlalchemy.pool import SingletonThreadPool, StaticPool

from felixresp.tasks import outbox_sql
from felixresp.tasks.outbox.database import Database

from .conftest import arguments, only
from .test_enqueue import url_with
from .test_relay import add

COUNT = "SELECT count(*) FROM felixresp_outbox"


@only("postgresql")
@pytest.mark.parametrize(
    "options",
    [
        {"isolation_level": "SERIALIZABLE"},
        {"connect_args": {"options": "-c default_transaction_isolation=serializable"}},
    ],
)
def test_a_poll_aborts_no_serializable_transaction(shop, echo, relay, options):
    engine = sqlalchemy.create_engine(url_with(shop, "psycopg"), **options)
    shop.run("CREATE TABLE IF NOT EXISTS prices AS SELECT 1 AS price")

    with closing(Database(engine.raw_connection)) as reader:
        with engine.begin() as order:
            price = order.scalar(text("SELECT price FROM prices"))
            with engine.begin() as other:
                other.execute(text("UPDATE prices SET price = price + 1"))
            assert relay.move(reader) == 0
            echo.using(connection=order).enqueue(price)
        assert relay.move(reader) == 1

    with engine.connect() as a, engine.connect() as b, engine.connect() as c:
        assert {one.get_isolation_level() for one in (a, b, c)} == {"SERIALIZABLE"}
    engine.dispose()


@only("mysql")
@pytest.mark.parametrize("level", ["READ UNCOMMITTED", "SERIALIZABLE"])
def test_only_committed_rows_are_read(shop, echo, relay, client, level):
    engine = sqlalchemy.create_engine(url_with(shop, "pymysql"), isolation_level=level)
    echo.using(connection=shop.open()).enqueue(1)
    add(shop, echo, [2])

    with closing(Database(engine.raw_connection)) as reader:
        assert [relay.move(reader), relay.move(reader)] == [1, 0]

    assert arguments(client) == ["2"]
    with engine.connect() as connection:
        assert connection.get_isolation_level() == level
    engine.dispose()


def check_shared(connection, sql, echo, worker):
    """The test and the relay have the same connection."""
    connection.execute(sql(outbox_sql("sqlite")))
    connection.execute(sql("CREATE TABLE orders (id integer)"))
    for number in range(2):
        job = echo.using(connection=connection).enqueue(number)
        connection.commit()
        worker.run_until_empty()
        connection.rollback()
        assert (job.result(0), connection.execute(sql(COUNT)).fetchall()) == (
            number,
            [(0,)],
        )

    for end, orders in (connection.rollback, []), (connection.commit, [(1,)]):
        connection.execute(sql("INSERT INTO orders VALUES (1)"))
        echo.using(connection=connection).enqueue()
        assert len(worker.run_until_empty()) == 1
        gc.collect(0)  # A pool rolls back a connection that was not given back.
        end()
        assert connection.execute(sql("SELECT id FROM orders")).fetchall() == orders


def test_the_test_worker_spares_a_database_in_memory(app, echo, worker):
    with closing(sqlite3.connect(":memory:")) as connection:
        app.outbox = lambda: connection
        check_shared(connection, str, echo, worker)


@pytest.mark.parametrize("pool", [SingletonThreadPool, StaticPool])
def test_the_test_worker_spares_an_engine_in_memory(app, echo, worker, pool):
    engine = sqlalchemy.create_engine("sqlite://", poolclass=pool)
    app.outbox = engine.raw_connection
    with Session(engine) as session:
        check_shared(session, text, echo, worker)
    engine.dispose()


def test_new_connections_to_a_database_in_memory_are_closed(app, echo, worker):
    opened = []

    def connect():
        opened.append(sqlite3.connect("file:shop?mode=memory&cache=shared", uri=True))
        return opened[-1]

    app.outbox = connect
    with closing(connect()) as own:
        own.execute(outbox_sql("sqlite"))
        echo.using(connection=own).enqueue()
        own.commit()
        assert len(worker.run_until_empty()) == 1

    for connection in opened:
        with pytest.raises(sqlite3.ProgrammingError, match="closed database"):
            connection.execute(COUNT)
