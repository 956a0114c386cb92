"""``enqueue_timeout`` ends the wait for a server, however that is unavailable."""

from __future__ import annotations

import asyncio
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import timedelta
from os import getpid, kill

import pytest
import redis

from felixresp.tasks import App, connection
from tests.storage.postgresql.proxy import Proxy
from tests.support.waiting import WAIT_S

# Only the App's limit ends these waits before the test's deadline.
PATIENT = f"?socket_timeout={2 * WAIT_S}&socket_connect_timeout={2 * WAIT_S}"
WAYS = {
    "enqueue": lambda task: task.enqueue(),
    "aenqueue": lambda task: asyncio.run(task.aenqueue()),
}


@pytest.fixture(params=WAYS)
def enqueue(request, monkeypatch):
    monkeypatch.setattr(connection, "OUTAGE_MAX_S", 2 * WAIT_S)
    with ThreadPoolExecutor(1) as thread:
        yield lambda task: thread.submit(WAYS[request.param], task).result(WAIT_S)


@pytest.mark.parametrize("fault", ["refuses", "does not reply", "drops connects"])
def test_the_wait_ends(enqueue, monkeypatch, fault):
    with ExitStack() as stack:
        deaf = stack.enter_context(socket.socket())
        deaf.bind(("127.0.0.1", 0))
        if fault != "refuses":
            monkeypatch.setattr(connection, "_FIRST_TRY_S", 0)
            deaf.listen(0)
        if fault == "drops connects":  # Its backlog is full.
            stack.enter_context(socket.create_connection(deaf.getsockname()))
        app = App(enqueue_timeout=timedelta(seconds=0.1))
        app.url = f"redis://127.0.0.1:{deaf.getsockname()[1]}{PATIENT}"

        with pytest.raises((redis.ConnectionError, redis.TimeoutError)):
            enqueue(app.task(lambda: None))


def test_the_wait_ends_on_an_open_connection(enqueue, app, server):
    app = App(server.url + PATIENT, enqueue_timeout=0)
    app.set_up("default")

    kill(server.pid, signal.SIGSTOP)
    try:
        with pytest.raises(redis.TimeoutError):
            enqueue(app.task(lambda: None))
    finally:
        kill(server.pid, signal.SIGCONT)


@pytest.mark.parametrize(("timeout", "tries"), [(0, 1), (WAIT_S, 3)])
def test_only_0_means_one_try(enqueue, monkeypatch, timeout, tries):
    monkeypatch.setattr(connection, "_FIRST_TRY_S", 2 * WAIT_S)
    app = App(enqueue_timeout=timeout)
    errors = [redis.ConnectionError, redis.TimeoutError, redis.AuthenticationError]

    def fail(*_):
        raise errors.pop(0)

    monkeypatch.setattr(app.server, "_send_once", fail)
    with pytest.raises(redis.ConnectionError):
        enqueue(app.task(lambda: None))

    assert len(errors) == 3 - tries


def test_silent_connections_fail_only_one_call(server):
    with Proxy(server.port) as proxy:
        app = App(f"redis://127.0.0.1:{proxy.port}", enqueue_timeout=0)
        for _ in range(2):
            app.server._idle[getpid()].append(link := app.server._connect())
            link.connect()
        task = app.task(lambda: None)
        proxy.silence_all()

        with pytest.raises(redis.TimeoutError):
            task.enqueue()
        assert not app.server._idle[getpid()]
