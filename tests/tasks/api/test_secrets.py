"""A secret does not become an argument, but a job that has one still finishes."""

from __future__ import annotations

import asyncio
import traceback
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import date
from typing import Annotated, Any

import pytest
from pydantic import (
    BaseModel,
    PlainSerializer,
    RootModel,
    Secret,
    SecretBytes,
    SecretStr,
)

from felixresp.tasks import SerializationError, current_job

from .test_arguments import echo_task

PASSWORD = "hunter2"
SECRET = SecretStr(PASSWORD)
ADVICE = r"pass an ID .* get_secret_value\(\)"


class Token(SecretStr):
    pass


class Login(BaseModel):
    password: SecretStr | None = None


class Account(BaseModel):
    password: SecretStr = SECRET


@dataclass
class Order:
    logins: list[Login]


Revealed = Annotated[SecretStr, PlainSerializer(SecretStr.get_secret_value)]
HOLDERS = [
    (SecretStr, SECRET),
    (SecretStr, SecretStr("")),
    (SecretBytes, SecretBytes(PASSWORD.encode())),
    (Secret[date], Secret[date](date(2027, 1, 2))),
    (Token, Token(PASSWORD)),
    (Revealed, SECRET),
    (Login, Login(password=SECRET)),
    (Account, Account()),
    (Order, Order([Login(), Login(password=SECRET)])),
    (RootModel[SecretStr], RootModel[SecretStr](SECRET)),
    (dict[str, tuple[SecretStr, ...]], {"a": (SECRET,)}),
    (frozenset[SecretStr], frozenset({SECRET})),
    (deque[SecretStr], deque([SECRET])),
]
MISMATCHED = [
    (Any, SECRET),
    (str, SECRET),
    (SecretStr, PASSWORD),
    (list[SecretStr], [PASSWORD]),
    (Login, {"password": PASSWORD}),
]


@pytest.fixture
def seen():
    return []


@pytest.fixture
def child(app, seen):
    @app.task(name="child")
    def child(password: SecretStr) -> None:
        seen.append(password.get_secret_value())

    return child


def store_job(client, task, args=f'["{PASSWORD}"]'):
    """Add a job with a secret argument, as 0.10.0 has stored it."""
    client.xadd("default", {"task": task.name, "args": args})


def outcomes(worker):
    return [one.outcome for one in worker.run_until_empty() if one.task == "flow"]


@pytest.mark.parametrize(("annotation", "value"), HOLDERS + MISMATCHED)
def test_a_secret_is_refused(app, client, annotation, value):
    echo = echo_task(app, annotation)

    for send in (
        lambda: echo.enqueue(value),
        lambda: echo.prepare(value=value),
        lambda: asyncio.run(echo.aenqueue(value)),
    ):
        with pytest.raises(SerializationError, match=f"'value' .*{ADVICE}") as refused:
            send()
        assert PASSWORD not in "".join(traceback.format_exception(refused.value))
    assert not client.exists("default")


def test_a_secret_as_a_key_is_refused(app):
    with pytest.raises(SerializationError) as refused:
        echo_task(app, dict[SecretStr, int]).prepare({SECRET: 1})

    assert PASSWORD not in str(refused.value)


def test_a_model_whose_secret_is_missing_is_sent(app, worker):
    job = echo_task(app, Login).enqueue(Login())
    worker.run_until_empty()

    assert job.result(timeout=0) == Login()


@pytest.mark.parametrize(("annotation", "value"), HOLDERS)
def test_a_job_passes_on_the_secret_of_a_step(app, worker, seen, annotation, value):
    def fetch():
        return value

    def child(secret):
        seen.append(secret)

    fetch.__annotations__ = {"return": annotation}
    child.__annotations__ = {"secret": annotation}
    task = app.task(child)

    @app.task(name="flow")
    def flow() -> None:
        current_job().call("child", task.prepare(current_job().step("fetch", fetch)))

    flow.enqueue()

    assert outcomes(worker)[-1] == "done"
    assert seen == [value]


@pytest.mark.parametrize("source", ["child", "signal"])
def test_a_job_passes_on_the_secret_of_a_wait(app, worker, child, seen, source):
    @app.task
    def fetch() -> SecretStr:
        return SECRET

    @app.task(name="flow")
    def flow() -> None:
        job = current_job()
        if source == "child":
            secret = job.call("fetch", fetch.prepare())
        else:
            secret = job.wait_for("password", SecretStr, timeout=60)
        job.call("child", child.prepare(secret))

    flow.enqueue().signal("password", PASSWORD)

    assert outcomes(worker)[-1] == "done"
    assert seen == [PASSWORD]


def test_a_stored_job_passes_on_its_argument(app, client, worker, child, seen):
    @app.task
    def direct(password: SecretStr) -> None:
        child.enqueue(password)

    @app.task(name="flow")
    def flow(login: Login) -> None:
        password, login.password = login.password, None
        current_job().call("one", child.prepare(password))
        current_job().gather("copy", [child.prepare(SecretStr(PASSWORD))])
        with ThreadPoolExecutor() as pool:
            pool.submit(direct, password).result()

    store_job(client, flow, f'[{{"password":"{PASSWORD}"}}]')

    assert outcomes(worker) == ["done"]
    assert seen == [PASSWORD] * 3


def test_a_job_that_has_received_no_secret_passes_none(
    app, client, worker, child, seen
):
    @app.task(name="flow", max_attempts=1)
    def flow(login: Login) -> None:
        login.password = SECRET
        current_job().call("child", child.prepare(login.password))

    store_job(client, child)
    flow.enqueue(Login())
    _, attempt = worker.run_until_empty()

    assert isinstance(attempt.error, SerializationError)
    assert seen == [PASSWORD]
    with pytest.raises(SerializationError, match=ADVICE):
        child.enqueue(SECRET)
