"""Prometheus sees what its user may see."""

from __future__ import annotations

from base64 import b64encode
from pathlib import Path

import pytest
from redis import Redis

from felixresp.tools.web.access.rate_limit import TRIES
from tests.support.server_process import ServerProcess
from tests.tools.web.jobs import is_connected
from tests.tools.web.reader import Reader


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
