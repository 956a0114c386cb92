"""A header that does not reach the worker is logged, once and without its value."""

from __future__ import annotations

import asyncio
import json
import sqlite3
from contextlib import closing, nullcontext
from datetime import timedelta
from http import HTTPMethod
from uuid import uuid4

import pytest

from felixresp.tasks import current_job, headers, outbox_sql

SENT = {"tenant": ["secret"], "region": "eu"}


@pytest.fixture(autouse=True)
def _forget_warnings(monkeypatch):
    monkeypatch.setattr(headers, "_warned", set())


@pytest.fixture
def mail(app):
    return app.task(name="mail")(lambda: None)


@pytest.fixture
def received(app):
    seen = []
    app.around_run(lambda message: nullcontext(seen.append(message.headers)))
    return seen


@pytest.fixture
def database(app, tmp_path):
    app.outbox = lambda: sqlite3.connect(tmp_path / "shop.db", isolation_level=None)
    with closing(app.outbox()) as connection:
        connection.execute(outbox_sql("sqlite"))
        yield connection


def send_headers(app, values):
    app.around_enqueue(lambda message: nullcontext(setattr(message, "headers", values)))


def assert_names_the_tenant(caplog):
    (line,) = caplog.messages
    assert "'tenant'" in line
    assert "str()" in line
    assert "secret" not in line


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("way", ["now", "later", "outbox"])
def test_the_producer_logs_it_once(  # noqa: PLR0913, PLR0917
    app, worker, mail, received, database, caplog, way, count, is_async
):
    task = mail.using(
        run_after=timedelta(hours=1) if way == "later" else None,
        connection=database if way == "outbox" else None,
    )
    calls = [task.prepare() for _ in range(count)]
    for call in calls:
        call.message.headers.update(SENT)

    if is_async:
        asyncio.run(app.aenqueue_many(calls))
    else:
        app.enqueue_many(calls)

    assert_names_the_tenant(caplog)
    worker.run_until_empty()
    assert received == [{"region": "eu"}] * count
    assert_names_the_tenant(caplog)


def test_a_parent_logs_it_for_its_children(app, worker, mail, caplog):
    @app.task
    def parent():
        current_job().gather("mails", [mail.prepare(), mail.prepare()])

    parent.enqueue()
    send_headers(app, SENT)

    with pytest.raises(RuntimeError, match="jobs are left"):
        worker.run_until_empty(limit=1)

    assert_names_the_tenant(caplog)


@pytest.mark.parametrize(
    ("sent", "lines"),
    [({"a": 7, "b": None, 3: True}, 3), (["a"], 1), ({"a": HTTPMethod.GET}, 0)],
)
def test_what_a_hook_sets_is_stored_as_it_is(app, client, mail, caplog, sent, lines):
    send_headers(app, sent)

    mail.enqueue()

    ((_, fields),) = client.xrange("default")
    assert fields["headers"] == json.dumps(sent)
    assert len(caplog.messages) == lines


def test_a_value_that_is_no_json_fails_the_enqueue(app, mail, caplog):
    send_headers(app, {"tenant": uuid4()})

    with pytest.raises(TypeError):
        mail.enqueue()

    assert not caplog.messages


@pytest.mark.usefixtures("mail")
@pytest.mark.parametrize("way", ["stream", "cron", "outbox"])
def test_the_worker_logs_it_for_other_producers(  # noqa: PLR0913, PLR0917
    app, client, worker, received, database, caplog, way
):
    app.set_up("default")
    fields = "task", "mail", "headers", json.dumps(SENT)
    if way == "stream":
        client.execute_command("XADD default *", *fields)
    elif way == "cron":
        client.execute_command("XCRON SET default own @yearly FIELDS", *fields)
        client.execute_command("XCRON RUN default own")
    else:
        insert = "INSERT INTO felixresp_outbox (task, headers) VALUES (?, ?)"
        database.execute(insert, fields[1::2])

    worker.run_until_empty()

    assert received == [{"region": "eu"}]
    assert_names_the_tenant(caplog)


@pytest.mark.parametrize(
    ("text", "lines"),
    [("{secret", 1), ('["secret"]', 1), ("", 0), ("null", 0), ("[]", 0)],
)
def test_malformed_headers_are_logged_unless_they_are_empty(caplog, text, lines):
    for job_id in "ab":
        assert headers.decode_headers(job_id, text) == {}

    assert len(caplog.messages) == lines
    assert "secret" not in caplog.text


def test_many_long_names_do_not_fill_the_log(app, mail, caplog):
    send_headers(app, {f"{n:<1000}": n for n in range(300)})

    mail.enqueue()
    mail.enqueue()

    assert len(caplog.messages) == 100
    assert max(map(len, caplog.messages)) < 400
