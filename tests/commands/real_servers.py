"""The real redis-servers on this machine, to compare facts with.

Each is started once a session.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack

import pytest

from conformance import servers
from tests.support.needs import REFERENCE_REDIS, require


@pytest.fixture(scope="session")
def real_servers() -> Iterator[Sequence[servers.Target]]:
    """The newest first. Skips where there is none at all."""
    found = filter(None, (servers.authority(), servers.older_server()))
    with ExitStack() as stack:
        running = [stack.enter_context(servers.redis(path)) for path in found]
        if not running:
            pytest.skip(servers.MISSING)
        yield running


@pytest.fixture(scope="session")
def authority(real_servers: Sequence[servers.Target]) -> servers.Target:
    """The version whose replies felixresp gives."""
    require(REFERENCE_REDIS)
    return real_servers[0]
