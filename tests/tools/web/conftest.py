"""A real server, and a client of its dashboard."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from redis import Redis

from tests.support.server_process import HOST, ServerProcess
from tests.tools.web.reader import Reader


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with ServerProcess.start(tmp_path_factory.mktemp("data")) as process:
        yield process


@pytest.fixture
def redis(server: ServerProcess) -> Iterator[Redis]:
    """A client of the emptied server."""
    with Redis(HOST, server.port) as client:
        client.flushall()
        yield client
        client.execute_command("ACL", "SETUSER", "default", "on", "nopass")


@pytest.fixture
def reader(server: ServerProcess, redis: Redis) -> Iterator[Reader]:  # noqa: ARG001
    with Reader(server.url) as one:
        yield one
