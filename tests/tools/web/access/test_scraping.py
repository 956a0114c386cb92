"""Prometheus sees what its user may see."""

from __future__ import annotations

import os
import signal
from base64 import b64encode
from pathlib import Path

import pytest
from aiohttp.test_utils import make_mocked_request
from redis import Redis

from felixresp.tools.web import metrics_endpoint
from felixresp.tools.web.access.rate_limit import TRIES
from felixresp.tools.web.backend import Backend
from tests.support.server_process import ServerProcess
from tests.tools.web.jobs import is_connected
from tests.tools.web.reader import Reader

TIMEOUT = "X-Prometheus-Scrape-Timeout-Seconds"


def header(user: str, password: str) -> str:
    return f"Basic {b64encode(f'{user}:{password}'.encode()).decode()}"


def test_an_open_server_tells_everybody(reader: Reader, redis: Redis) -> None:
    redis.xadd("mail", {"to": "alice"})

    found = reader.get("/metrics")

    assert found.status == 200
    assert found.headers["Content-Type"].startswith("text/plain; version=")
    assert "felixresp_up 1" in found.html


@pytest.fixture
def closed(redis: Redis) -> Redis:
    ask = redis.execute_command
    rights = "~*", "+info", "+xoverview"
    ask("ACL", "SETUSER", "prometheus", "on", ">s\u00e4cret:", *rights)
    ask("ACL", "SETUSER", "worker", "on", ">w", "~*", "+@consume")
    ask("ACL", "SETUSER", "default", "resetpass", ">first")
    return redis


def test_a_closed_one_tells_a_user_who_may_know(
    server: ServerProcess, closed: Redis
) -> None:
    right = header("prometheus", "s\u00e4cret:")
    with Reader(server.url) as reader:
        assert reader.get("/metrics").status == 401
        assert "Basic" in reader.get("/metrics").headers["WWW-Authenticate"]
        assert reader.get("/metrics", Authorization=header("worker", "w")).status == 403
        assert reader.get("/metrics", Authorization="Bearer x").status == 401
        for _ in range(2 * TRIES):
            assert reader.get("/metrics", Authorization=right).status == 200
        assert not is_connected(closed, "prometheus")


def test_guessing_is_limited_here_too(
    server: ServerProcess,
    closed: Redis,  # noqa: ARG001
) -> None:
    with Reader(server.url) as reader:
        for number in range(TRIES):
            wrong = header("prometheus", str(number))
            assert reader.get("/metrics", Authorization=wrong).status == 401

        right = header("prometheus", "s\u00e4cret:")
        assert reader.get("/metrics", Authorization=right).status == 401


def test_it_says_that_the_server_is_away(tmp_path: Path) -> None:
    with ServerProcess.start(tmp_path) as server, Reader(server.url) as reader:
        server.terminate()

        found = reader.get("/metrics")

        assert found.status == 200
        assert "felixresp_up 0" in found.html


@pytest.mark.parametrize(
    ("sent", "timeout_s"),
    [("2.5", 2.5), ("30", 30), *((bad, 10) for bad in ("", "x", "0", "nan", "inf"))],
)
def test_the_timeout_is_the_scrapers_or_the_default(sent: str, timeout_s: int) -> None:
    request = make_mocked_request("GET", "/metrics", {TIMEOUT: sent})

    assert metrics_endpoint._scrape_timeout_s(request) == timeout_s


@pytest.mark.slow
def test_a_hung_server_is_down_at_the_deadline_and_locks_nobody_out(
    server: ServerProcess,
    closed: Redis,  # noqa: ARG001
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # Only the scrape's deadline can end the wait for the server now.
    monkeypatch.setitem(Backend.ask.__kwdefaults__, "timeout_s", 3600)
    right = header("prometheus", "s\u00e4cret:")

    with Reader(server.url) as reader:
        os.kill(server.pid, signal.SIGSTOP)
        try:
            for _ in range(TRIES + 1):
                found = reader.get("/metrics", Authorization=right, **{TIMEOUT: "0.1"})
                assert "felixresp_up 0" in found.html
        finally:
            os.kill(server.pid, signal.SIGCONT)

        assert "felixresp_up 1" in reader.get("/metrics", Authorization=right).html
