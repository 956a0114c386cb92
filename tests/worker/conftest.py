from __future__ import annotations

from collections.abc import Iterator

import pytest
import redis

from tests.support.server_process import ServerProcess


@pytest.fixture(scope="package")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with ServerProcess.start(tmp_path_factory.mktemp("data")) as running:
        yield running


@pytest.fixture
def client(server: ServerProcess) -> Iterator[redis.Redis]:
    with redis.Redis.from_url(server.url, decode_responses=True) as connected:
        connected.flushall()
        connected.xgroup_create("jobs", "workers", "0", mkstream=True)
        connected.execute_command("XGROUP CONFIG SET jobs workers backoff none")
        yield connected
