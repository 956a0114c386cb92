"""An ordinary mistake is refused at once, with its cause and the next step."""

from __future__ import annotations

from functools import partial
from socket import socket

import pytest
from redis import ResponseError

from felixresp.tasks import App, SerializationError
from tests.support.replies import as_dict


def add(a: int, b: int) -> int:
    return a + b


def connect() -> socket: ...


class Mailer:
    def send(self): ...


def careless(function):
    return lambda: function()  # noqa: PLW0108


MISTAKES = {
    "a partial cannot be a task": lambda app: app.task(partial(add, 1)),
    "a Task cannot be a task": lambda app: app.task(app.task(add)),
    "Mailer.send takes self": lambda app: app.task(Mailer.send),
    "functools.wraps": lambda app: [app.task(careless(f)) for f in (add, connect)],
    "another name=": lambda app: [app.task(Mailer().send) for _ in "ab"],
    "timeout is '60'": lambda app: app.task(timeout="60")(add),
    "max_attempts is None": lambda app: app.task(max_attempts=None)(add),
    "takes a crontab line": lambda app: app.cron(add),
    "has no arguments: give those of": lambda app: app.cron("0 3 * * *")(add),
    "give it to @app.task": lambda app: app.configure_queue("q", max_attempts=3),
    "rely on the group's key_field": lambda app: app.configure_queue("q", key_field=""),
    "no queue 'mial'": lambda app: app.task(add).using(queue="mial"),
    "with task.prepare": lambda app: app.enqueue_many([(1, 2)]),
    "unique_per is 'app'": lambda app: app.task(add).using(unique_per="app"),
    "enqueue_timeout is -1": lambda _: App(enqueue_timeout=-1),
    "at most 90 seconds": lambda _: App(enqueue_timeout=91),
    "the URL is None": lambda _: App(None),
}


@pytest.mark.parametrize("message", MISTAKES)
def test_a_wrong_definition_is_refused(message):
    with pytest.raises((TypeError, ValueError), match=message):
        MISTAKES[message](App())


def test_a_result_without_a_json_form_is_refused_before_the_task_runs(app, client):
    with pytest.raises(SerializationError, match=r"the result of .* no JSON form"):
        app.task(connect).enqueue()
    assert client.dbsize() == 0

    app.task(result_ttl=0)(connect).enqueue()
    assert client.xlen("default") == 1


@pytest.mark.parametrize("options", [{}, {"unique": "a"}])
def test_a_queue_whose_name_is_taken_is_named(app, client, options):
    client.lpush("default", "a job of another framework")

    with pytest.raises(ResponseError, match="default is no stream: give the queue"):
        app.task(add).using(**options).enqueue(1, 2)


def test_a_misspelt_setting_is_named_and_spares_the_others(app):
    app.configure_queue("default", rat="1 1000")

    with pytest.raises(ResponseError, match=r"configure_queue\('default'\).*'rat'"):
        app.task(add).enqueue(1, 2)

    reply = app.server.call("XGROUP", "CONFIG", "GET", "default", "workers")
    assert as_dict(reply)["key-field"] == "key"


@pytest.mark.parametrize(("line", "tz"), [("61 * * * *", "UTC"), ("0 3 * * *", "Mars")])
def test_a_wrong_schedule_names_its_task(app, line, tz):
    app.cron(line, tz=tz, name="report")(connect)

    with pytest.raises(ResponseError, match=r"correct @app.cron.* of report"):
        app.set_up("default")


def test_another_kind_of_server_is_named(app, monkeypatch):
    refusal = ResponseError("unknown subcommand 'CONFIG'. Try XGROUP HELP.")  # Redis 8.
    monkeypatch.setattr(app.server, "send", lambda _: [refusal])

    with pytest.raises(ResponseError, match="the server is not felixresp"):
        app.task(add).enqueue(1, 2)
