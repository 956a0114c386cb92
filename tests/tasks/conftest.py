from __future__ import annotations

import pytest
import redis

from felixresp.tasks import App
from felixresp.tasks.testing import InlineWorker
from tests.support.server_process import ServerProcess


@pytest.fixture(scope="package")
def server(tmp_path_factory):
    directory = tmp_path_factory.mktemp("data")
    with ServerProcess.start(directory, "--durability", "none") as running:
        yield running


@pytest.fixture
def client(server):
    """A client of a server that is empty when the test begins."""
    with redis.Redis.from_url(server.url, decode_responses=True) as connected:
        connected.flushall()
        yield connected


@pytest.fixture
def app(server, client):  # noqa: ARG001
    app = App(server.url)
    yield app
    app.close()


@pytest.fixture
def worker(app):
    return InlineWorker(app)
