"""A server for each module, and the application on it."""

from __future__ import annotations

import gc

import pytest
from redis.connection import AbstractConnection

from tests.celery.running import Shop
from tests.support.server_process import ServerProcess


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with ServerProcess.start(tmp_path_factory.mktemp("data")) as running:
        yield running


@pytest.fixture(scope="module", autouse=True)
def _close_what_celery_leaves_open(server):  # noqa: ARG001
    """Or the collector would warn of the sockets in a later test."""
    connections, connect = [], AbstractConnection.__init__

    def recording(self, *args, **kwargs):
        connections.append(self)
        connect(self, *args, **kwargs)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(AbstractConnection, "__init__", recording)
        yield
        gc.collect()  # A result unsubscribes when it is collected.
    for connection in connections:
        connection.disconnect()


@pytest.fixture
def shop(server, tmp_path):
    with Shop(tmp_path, server.port) as one:
        one.client.flushall()
        yield one
