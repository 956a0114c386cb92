from __future__ import annotations

import sqlite3
from contextlib import ExitStack, closing
from functools import partial

import psycopg
import pymysql
import pytest

from felixresp.tasks import outbox_sql
from felixresp.tasks.outbox.database import Database
from felixresp.tasks.outbox.relay import Relay
from tests.support.databases import mariadb
from tests.support.postgresql import new_database
from tests.support.server_process import HOST

DIALECTS = [
    "sqlite",
    pytest.param("postgresql", marks=pytest.mark.slow),
    pytest.param("mysql", marks=pytest.mark.slow),
]
in_each_dialect = pytest.mark.parametrize("dialect", DIALECTS)


def only(*dialects):
    slow = (pytest.param(one, marks=pytest.mark.slow) for one in dialects)
    return pytest.mark.parametrize("dialect", list(slow))


class Shop:
    """An application's database, with an empty outbox."""

    def __init__(self, dialect, url, connect, stack):
        self.dialect, self.url, self.connect, self._stack = dialect, url, connect, stack
        self.run("DROP TABLE IF EXISTS felixresp_outbox")
        self.run(outbox_sql(dialect))

    def open(self):
        """A connection that lasts until the test's end."""
        return self._stack.enter_context(closing(self.connect()))

    def run(self, statement):
        with closing(self.connect()) as connection:
            cursor = connection.cursor()
            cursor.execute(statement)
            rows = list(cursor.fetchall()) if cursor.description else []
            connection.commit()
        return rows

    @property
    def rows(self):
        return self.run("SELECT count(*) FROM felixresp_outbox")[0][0]

    def commit(self, calls):
        """``calls`` takes a connection, and returns what to enqueue."""
        with closing(self.connect()) as connection:
            prepared = list(calls(connection))
            jobs = prepared[0].task.app.enqueue_many(prepared)
            connection.commit()
        return jobs


@pytest.fixture(scope="package")
def mariadb_port():
    with mariadb() as port:
        yield port


@pytest.fixture(scope="package")
def postgresql_url(postgres):
    with new_database(postgres) as url:
        yield url


@pytest.fixture
def dialect():
    return "sqlite"


@pytest.fixture
def shop(dialect, request, tmp_path, app):
    """It is the outbox of ``app``."""
    if dialect == "sqlite":
        url = f"sqlite:///{tmp_path}/shop.db"
        connect = partial(sqlite3.connect, tmp_path / "shop.db")
    elif dialect == "postgresql":
        url = request.getfixturevalue("postgresql_url")
        connect = partial(psycopg.connect, url)
    else:
        port = request.getfixturevalue("mariadb_port")
        url = f"mysql://root@{HOST}:{port}/shop"
        connect = partial(pymysql.connect, host=HOST, port=port, database="shop")
    app.outbox = connect
    with ExitStack() as stack:
        yield Shop(dialect, url, connect, stack)


@pytest.fixture(autouse=True)
def _patience(monkeypatch):
    """On a busy machine, a relay would read its rows again."""
    monkeypatch.setattr("felixresp.tasks.outbox.relay.STALE_S", 60)


@pytest.fixture
def relay(app, shop):  # noqa: ARG001
    return Relay(app)


@pytest.fixture
def reader(shop):
    """The relay's connection."""
    with closing(Database(shop.connect)) as database:
        yield database


@pytest.fixture
def echo(app):
    @app.task(name="echo")
    def echo(value=None):
        return value

    return echo


def entries(client, stream="default"):
    return [fields for _, fields in client.xrange(stream)]


def arguments(client, stream="default"):
    return [fields["args"].strip("[]") for fields in entries(client, stream)]
