"""Tests that test_django_and_taskiq.py runs inside the project of the guide."""

from __future__ import annotations

from importlib import import_module
from unittest.mock import Mock

import django
import pytest
from django.conf import settings
from django.core import mail
from django.core.management import call_command, get_commands, load_command_class
from django.db import connection, transaction
from django.test.utils import setup_test_environment

from felixresp.client.round_trips import fields_of
from tests.docs.support.commands import split
from tests.docs.support.pages import Page

PAGE = Page("guides/django-and-taskiq.md")


@pytest.fixture(scope="session")
def felixresp_server():
    return settings.TASKS["default"]["OPTIONS"]["URL"]


@pytest.fixture(scope="session")
def tasks():
    django.setup()
    setup_test_environment()
    call_command("check")
    call_command("migrate", run_syncdb=True)
    return import_module("shop.tasks")


@pytest.fixture
def app(tasks):
    return tasks.send.get_backend().app


@pytest.fixture(autouse=True)
def worker(app, felixresp_worker):
    mail.outbox.clear()
    return felixresp_worker(app)


def test_a_task_runs(app, worker):
    PAGE.run("Enqueue a job", {}, app.url, worker.run_until_empty)

    assert [message.to for message in mail.outbox] == [["ann@example.com"]]


def test_the_workers_command_exists():
    ((_, program, name, *words),) = split(
        *PAGE.blocks("sh", "Define a task and start a worker")
    )
    command = load_command_class(get_commands()[name], name)

    assert command.create_parser(program, name).parse_args(words).backend == "default"


def test_attempts_are_limited_and_the_last_one_is_reported(tasks, worker):
    tasks.warehouse = Mock(
        notify=Mock(side_effect=OSError), sync=Mock(side_effect=OSError)
    )
    chat = import_module("shop.apps").chat = Mock()
    results = {3: tasks.notify_warehouse.enqueue(17), 5: tasks.sync_stock.enqueue()}

    worker.run_until_empty()

    for attempts, result in results.items():
        result.refresh()
        assert (result.status, len(result.errors)) == ("FAILED", attempts)
    assert chat.post.call_count == 2


def test_the_queue_has_its_rate(app):
    app.set_up("mail")

    reply = app.server.call("XGROUP", "CONFIG", "GET", "mail", "workers", "rate")
    assert fields_of(reply) == {"rate": "100 1000"}


def test_unique_jobs_are_merged(app, tasks, worker):
    PAGE.run("Keys and unique jobs", {"send": tasks.send}, app.url)
    worker.run_until_empty()

    assert len(mail.outbox) == 1


def test_cron_runs_do_not_pile_up(app, tasks, worker):
    tasks.warehouse = Mock()
    app.set_up("default")
    schedule = fields_of(*app.server.call("XCRON", "LIST", "default"))
    app.server.call("XCRON", "DEL", "default", schedule["name"])  # It might fire now.
    for _ in range(2):
        app.server.call("XADD", "default", "*", *schedule["fields"])

    worker.run_until_empty()

    assert schedule["tz"] == settings.TIME_ZONE
    tasks.warehouse.sync.assert_called_once()


def test_the_guides_test_passes(felixresp_worker):
    import_module("shop.test_tasks").test_the_mail_is_sent(felixresp_worker)


def test_the_outbox_joins_the_transaction(worker):
    place_order = import_module("shop.orders").place_order
    with transaction.atomic():
        place_order("bob@example.com")
        transaction.set_rollback(True)
    place_order("ann@example.com")

    worker.run_until_empty()

    assert [message.to for message in mail.outbox] == [["ann@example.com"]]
    assert connection.transaction_mode == "IMMEDIATE"
