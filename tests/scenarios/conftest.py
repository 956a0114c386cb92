"""A server for the scenarios over TCP, and a connection with a group."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.scenarios.wire.servers import (
    FACTORIES,
    ProcessFactory,
    Running,
    ServerFactory,
)
from tests.scenarios.world import VISIBILITY_MS
from tests.support.postgresql import store_flags
from tests.support.wire import Wire


@pytest.fixture(params=[*FACTORIES, pytest.param("postgresql", marks=pytest.mark.slow)])
def factory(request: pytest.FixtureRequest, tmp_path: Path) -> ServerFactory:
    if request.param == "postgresql":
        url = request.getfixturevalue("database")
        return ProcessFactory(tmp_path, *store_flags(url))
    return FACTORIES[request.param](tmp_path)


@pytest.fixture
def server(factory: ServerFactory) -> Iterator[Running]:
    with factory.start(group_visibility_timeout_ms=VISIBILITY_MS) as running:
        yield running


@pytest.fixture
def wire(server: Running) -> Iterator[Wire]:
    with Wire(server.port) as connection:
        connection.call("XGROUP", "CREATE", "jobs", "workers", "0", "MKSTREAM")
        yield connection
