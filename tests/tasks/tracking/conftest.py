from __future__ import annotations

from contextlib import contextmanager

import pytest

from felixresp.job_format import HISTORY_NAME
from tests.tasks.worker.conftest import start  # noqa: F401


@pytest.fixture
def echo(app):
    @app.task(name="echo", max_attempts=1)
    def echo(text: str = "") -> str:
        if text == "fail":
            raise KeyError(text)
        return text

    return echo


@pytest.fixture
def sign_in(app, client):
    """Let the app use a user who may do everything, apart from these rules."""

    def sign_in(*rules):
        client.execute_command("ACL SETUSER app reset on >app ~* +@all", *rules)
        app.url = app.url.replace("//", "//app:app@")

    return sign_in


@contextmanager
def full_memory(client):
    client.set("ballast", "x" * 2**21)
    client.config_set("maxmemory", 2**21)
    try:
        yield
    finally:
        client.config_set("maxmemory", 0)


def records(client):
    keys = client.keys(f"*{HISTORY_NAME}")
    return [fields for key in keys for _, fields in client.xrange(key)]
