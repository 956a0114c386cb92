from __future__ import annotations

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from felixresp.testing import Server
from tests.support.waiting import WAIT_S


def connect(url: str) -> redis.Redis:
    """A client that reports each broken connection."""
    return redis.Redis.from_url(
        url, decode_responses=True, retry=Retry(NoBackoff(), 0), socket_timeout=WAIT_S
    )


@pytest.fixture(scope="package")
def shared():
    with Server() as server:
        yield server


@pytest.fixture
def server(shared):
    """A test that changes its settings or users starts its own."""
    shared.reset()
    return shared


@pytest.fixture
def r(server):
    with connect(server.url) as client:
        yield client
