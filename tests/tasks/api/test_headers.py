"""A header that is no string is refused, or logged if another program has sent it."""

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
def test_the_enqueue_refuses_it(  # noqa: PLR0913, PLR0917
    app, worker, mail, received, database, way, count, is_async
):
    task = mail.using(
        run_after=timedelta(hours=1) if way == "later" else None,
        connection=database if way == "outbox" else None,
    )
    calls = [task.prepare() for _ in range(count)]
    for call in calls:
        call.message.headers.update(SENT)

    def enqueue():
        if is_async:
            asyncio.run(app.aenqueue_many(calls))
        else:
            app.enqueue_many(calls)

    with pytest.raises(TypeError, match="the header 'tenant' is of type list") as error:
        enqueue()

    assert "secret" not in str(error.value)
    worker.run_until_empty()
    assert received == []


def test_a_parent_cannot_give_it_to_its_children(app, client, worker, mail):
    @app.task(max_attempts=1)
    def parent():
        current_job().gather("mails", [mail.prepare(), mail.prepare()])

    parent.enqueue()
    send_headers(app, SENT)

    (attempt,) = worker.run_until_empty()

    assert isinstance(attempt.error, TypeError)
    assert "the header 'tenant'" in str(attempt.error)
    assert [fields["task"] for _, fields in client.xrange("default")] == [parent.name]


@pytest.mark.parametrize("sent", [{"a": 7}, {"a": False}, {"a": uuid4()}, ["a"]])
def test_what_a_hook_sets_is_checked(app, mail, sent):
    send_headers(app, sent)

    with pytest.raises(TypeError, match="header"):
        mail.enqueue()


@pytest.mark.parametrize("in_outbox", [False, True])
@pytest.mark.parametrize("others", [{}, {"method": HTTPMethod.GET, "empty": ""}])
def test_none_is_left_out(  # noqa: PLR0913, PLR0917
    app, client, worker, mail, received, database, caplog, in_outbox, others
):
    send_headers(app, {"tenant": None} | others)

    mail.using(connection=database if in_outbox else None).enqueue()

    rows = database.execute("SELECT headers FROM felixresp_outbox").fetchall()
    assert "tenant" not in f"{rows}{client.xrange('default')}"
    worker.run_until_empty()
    assert (received, caplog.messages) == ([others], [])


@pytest.mark.usefixtures("mail")
@pytest.mark.parametrize("way", ["stream", "early", "cron", "outbox"])
def test_the_worker_logs_it_for_other_producers(  # noqa: PLR0913, PLR0917
    app, client, worker, received, database, caplog, way
):
    app.set_up("default")
    fields = "task", "mail", "headers", json.dumps(SENT)
    if way == "stream":
        client.execute_command("XADD default *", *fields)
    elif way == "early":  # The worker adds the job again, to be held until its time.
        client.execute_command("XCFGSET default DUE-FIELD other")
        client.execute_command("XADD default *", *fields, "run_after", 10**13 - 1)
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
    [
        ("{secret", 1),
        ('["secret"]', 1),
        ("", 0),
        ("null", 0),
        ("[]", 0),
        ('{"a": null}', 0),
    ],
)
def test_malformed_headers_are_logged_unless_they_are_empty(caplog, text, lines):
    for job_id in "ab":
        assert headers.decode_headers(job_id, text) == {}

    assert len(caplog.messages) == lines
    assert "secret" not in caplog.text


def test_many_long_names_do_not_fill_the_log(caplog):
    for job_id in "ab":
        headers.decode_headers(
            job_id, json.dumps({f"{n:<1000}": n for n in range(300)})
        )

    assert len(caplog.messages) == 100
    assert max(map(len, caplog.messages)) < 400
