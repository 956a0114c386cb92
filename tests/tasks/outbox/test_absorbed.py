"""The relay warns of a row that the unique job of another task absorbs."""

from __future__ import annotations

from datetime import timedelta
from types import SimpleNamespace

import pytest
import redis

from felixresp.tasks import producer
from tests.docs.support.rules import denied, printed, signed_in

from .conftest import entries
from .test_relay import without_deletes


@pytest.fixture(autouse=True)
def _no_quiet_minute(monkeypatch):
    monkeypatch.setattr(producer, "_next_warning", {})
    monkeypatch.setattr(producer, "_WARNING_S", 0)


@pytest.fixture
def mail(app):
    return app.task(name="mail")(lambda: None).using(unique="order-17")


@pytest.fixture
def ship(app):
    return app.task(name="ship")(lambda: None).using(unique="order-17")


@pytest.fixture
def outbox(shop, relay, reader, caplog):
    def add(*tasks):
        return shop.commit(lambda c: [x.using(connection=c).prepare() for x in tasks])

    def move_all():
        """Return the warnings."""
        rows = shop.rows
        assert (relay.move(reader), shop.rows, relay.holds) == (rows, 0, {})
        return caplog.messages

    def move_and_crash():
        relay.move(without_deletes(reader))

    return SimpleNamespace(add=add, move_all=move_all, move_and_crash=move_and_crash)


def warning(original):
    return (
        f"'ship' was not enqueued: job {original.id!r} of 'mail' waits in the queue"
        " 'default' with the same unique value, and its row is dropped;"
        ' pass unique_per="task" to run both'
    )


@pytest.mark.parametrize("options", [{}, {"run_after": timedelta(hours=1)}])
def test_the_warning_names_both_tasks(outbox, mail, ship, options):
    original = mail.using(**options).enqueue()
    outbox.add(ship, mail)

    assert outbox.move_all() == [warning(original)]


def test_a_job_of_the_same_task_absorbs_quietly(outbox, mail, ship):
    outbox.add(mail, mail, ship.using(unique_per="task"))

    assert outbox.move_all() == []


@pytest.mark.parametrize("has_finished", [False, True])
def test_a_repeated_row_is_not_absorbed(outbox, mail, ship, client, has_finished):
    outbox.add(ship)
    outbox.move_and_crash()
    if has_finished:
        client.execute_command("XTRIM default MAXLEN 0 KEEPREF")
        mail.enqueue()

    assert outbox.move_all() == []


def test_a_failed_lookup_stops_nothing(outbox, app, mail, ship, client, monkeypatch):
    send = app.server._send_once

    def fail_lookups(commands, then):
        if commands[-1][0] == "XRANGE":
            raise redis.TimeoutError
        return send(commands, then)

    monkeypatch.setattr(app.server, "_send_once", fail_lookups)
    original, _ = outbox.add(mail, ship)

    assert outbox.move_all() == [warning(original)]  # Both rows are in the batch.
    assert [fields["task"] for fields in entries(client)] == ["mail"]


@pytest.mark.parametrize("refused", [set(), {"xrange", "xschedule|list"}])
def test_the_manuals_worker_may_look_and_a_refusal_stops_nothing(
    outbox, app, mail, ship, client, refused
):
    original = mail.enqueue()
    outbox.add(ship)
    user = printed("task-worker").for_queues("default")
    user.create(client, *(f"-{command}" for command in refused))
    app.url = signed_in(app.url)

    assert outbox.move_all() == ([] if refused else [warning(original)])
    assert denied(client) == refused
