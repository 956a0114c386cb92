"""The examples of the outbox's guide and of the job format do what they say.

Those for Django are run by test_django_and_taskiq.py.
"""

from __future__ import annotations

import asyncio
import json
import re
import shlex
import sqlite3
import subprocess
import sys
import time
from contextlib import closing
from unittest.mock import Mock, patch

import psycopg
import pytest
import redis
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

from felixresp.tasks import App, JobFailed, outbox_sql
from felixresp.tasks.outbox.table import COLUMNS, TABLE
from felixresp.tasks.testing import InlineWorker
from tests.docs.pages import Page
from tests.support.needs import NODE_MODULES, needs
from tests.support.repository import DOCS, ROOT
from tests.support.server_process import ServerProcess, environment
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker.conftest import Command

pytestmark = pytest.mark.slow
GUIDE = Page("guides/outbox.md")
ORDERS = "CREATE TABLE orders AS SELECT 17 AS id, false AS is_paid"
FORMAT = (DOCS / "reference/job-format.md").read_text()


def blocks(page, language):
    return re.findall(rf"(?ms)^```{language}\n(.*?)^```", page)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with ServerProcess.start(tmp_path_factory.mktemp("data")) as running:
        yield running


@pytest.fixture
def python(tmp_path):
    """Runs in a directory with the guide's shop.py."""
    (tmp_path / "shop.py").write_text(GUIDE.blocks("python")[0])
    variables = environment() | {"PYTHONPATH": str(ROOT)}
    variables["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"

    def run(*words):
        command = [sys.executable, *words]
        subprocess.run(command, cwd=tmp_path, env=variables, check=True, timeout=120)

    return run


def test_a_rolled_back_order_sends_no_mail(python, server, tmp_path):
    place_orders, work = map(shlex.split, GUIDE.blocks("sh")[0].splitlines())
    python(*place_orders[1:])
    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection, connection:
        connection.execute(*blocks(FORMAT, "sql"))

    worker = Command(tmp_path, server.url, [*work[2:], "--processes=1"])
    try:
        until(lambda: worker.log.count("attempt 1 done") == 2)
    finally:
        worker.stop()

    # Another thread's log line, which begins with the year, may come before the \n.
    mails = re.findall(r"mail to (\S+) about order (17|1)", worker.log)
    assert sorted(mails) == [("ann@example.com", "1"), ("ann@example.com", "17")]


def test_the_guides_test_passes(python, tmp_path):
    (tmp_path / "test_shop.py").write_text(*GUIDE.blocks("python", "In tests"))

    python("-m", "pytest", "-q", "-p", "felixresp.pytest_plugin", "test_shop.py")


@pytest.fixture
def names(server):
    """The globals of an example that creates an app."""
    names = {"__name__": __name__, "App": App, "warehouse": Mock(), "sms": Mock()}
    yield names
    with closing(names["app"]), redis.Redis.from_url(server.url) as client:
        client.flushall()


@pytest.fixture
def sqlite(names, server, tmp_path, monkeypatch):
    """A connection to the database of the example for SQLAlchemy."""
    monkeypatch.chdir(tmp_path)
    GUIDE.run("Use SQLAlchemy", names, server.url)
    with closing(sqlite3.connect("shop.db")) as connection:
        connection.executescript(f"{ORDERS}; {outbox_sql('sqlite')}")
        yield connection
    names["engine"].dispose()


def assert_paid_and_shipped_from_the_outbox(names, connection):
    (rows_by_queue,) = GUIDE.blocks("sql", "When rows stay")
    assert connection.execute("SELECT is_paid FROM orders").fetchall() == [(True,)]
    assert connection.execute(rows_by_queue).fetchall() == [("default", 1)]

    InlineWorker(names["app"]).run_until_empty()

    names["warehouse"].ship.assert_called_once_with(17)
    assert connection.execute(rows_by_queue).fetchall() == []


def test_psycopg(database, names, server):
    GUIDE.run("Use psycopg", names, server.url)
    names["DSN"] = database
    with psycopg.connect(database, autocommit=True) as connection:
        connection.execute(f"{ORDERS}; {outbox_sql('postgresql')}")
        with connection.transaction(force_rollback=True):
            names["pay"](connection, 18)
        names["pay"](connection, 17)

        assert_paid_and_shipped_from_the_outbox(names, connection)


def test_sqlalchemy(names, sqlite):
    with Session(names["engine"]) as session:
        names["pay"](session, 17)

    assert_paid_and_shipped_from_the_outbox(names, sqlite)


def test_an_async_session(names, sqlite, server):
    GUIDE.run("Enqueue from async code", names, server.url)

    async def main():
        engine = create_async_engine("sqlite+aiosqlite:///shop.db")
        async with AsyncSession(engine) as session:
            await names["pay"](session, 17)
        await engine.dispose()

    asyncio.run(main())

    assert_paid_and_shipped_from_the_outbox(names, sqlite)


def test_alembic_is_told_to_create_the_table_and_to_ignore_it(monkeypatch):
    alembic = Mock()  # It is no dependency of the tests.
    monkeypatch.setitem(sys.modules, "alembic", alembic)
    names = {"context": alembic.context, "connection": None, "target_metadata": None}
    GUIDE.run("Create the table with Alembic", names, "")
    names["upgrade"]()

    alembic.op.execute.assert_called_once_with(outbox_sql("postgresql"))
    includes = alembic.context.configure.call_args.kwargs["include_name"]
    assert includes("orders", "table", {})
    assert not includes(TABLE, "table", {})


def test_a_code_expires_in_the_table(names, sqlite, server):
    GUIDE.run("Jobs that must not be late", names, server.url)
    send_code = names["send_code"].using(connection=sqlite)
    with sqlite:
        with patch("time.time_ns", return_value=time.time_ns() - 601 * 10**9):
            late = send_code.enqueue("late")
        send_code.enqueue("fresh")

    InlineWorker(names["app"]).run_until_empty()

    names["sms"].send_login_code.assert_called_once_with("fresh")
    with pytest.raises(JobFailed, match="JobExpired"):
        late.result(timeout=0)


def test_every_column_is_described():
    table = FORMAT.partition("## The outbox table")[2].partition("\n## ")[0]
    cells = " ".join(re.findall(r"(?m)^\| (.*?) \|", table))

    assert set(re.findall(r"`(\w+)`", cells)) == {"seq", *COLUMNS}


@needs("node-redis")
def test_node_enqueues(server):
    variables = environment() | {"NODE_PATH": NODE_MODULES, "REDIS_URL": server.url}
    command = ["node", "-e", *blocks(FORMAT, "js")]
    job_id = subprocess.check_output(command, env=variables, text=True, timeout=WAIT_S)

    with closing(App(server.url)) as app, redis.Redis.from_url(server.url) as client:
        app.task(name="shop.send", queue="mail")(lambda to, order: [to, order])
        InlineWorker(app).run_until_empty()
        result = json.loads(client.get(f"{{mail}}:result:{job_id.strip()}"))

    assert result["return_value"] == ["ann@example.com", 17]
