"""A pytest plugin: redis-py's clients wait as long as the tests' own do.

After its default of 5 s redis-py raises an error or sends a command again, and so a
busy machine would fail the test.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator

import pytest
import redis
import redis.asyncio

from tests.support.wire import REPLY_TIMEOUT_S

_LONGER = {"socket_timeout": REPLY_TIMEOUT_S, "socket_connect_timeout": REPLY_TIMEOUT_S}
_patch = pytest.MonkeyPatch()


def pytest_configure() -> None:
    for package in (redis, redis.asyncio):
        for cls in (package.Redis, package.connection.AbstractConnection):
            init = inspect.unwrap(cls.__init__)
            spec = inspect.getfullargspec(init)
            if spec.defaults:
                pairs = zip(
                    spec.args[-len(spec.defaults) :], spec.defaults, strict=True
                )
                _patch.setattr(
                    init, "__defaults__", tuple(_LONGER.get(*p) for p in pairs)
                )
            for name in _LONGER.keys() & spec.kwonlyargs:
                _patch.setitem(init.__kwdefaults__, name, _LONGER[name])


@pytest.fixture
def default_timeouts() -> Iterator[None]:
    """For a test of what redis-py's own timeouts do."""
    _patch.undo()
    yield
    pytest_configure()
