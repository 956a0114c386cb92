"""redis-py's own Lock does here what it does on a real server."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from redis import Redis
from redis.asyncio import Redis as AsyncRedis
from redis.exceptions import LockError

from conformance import servers
from felixresp.config import Settings
from tests.server.running import RunningServer
from tests.support.memory_store import MemoryStore

MADE: dict[str, Any] = {"timeout": 100_000, "blocking": False}
# What a holder does one after the other, and what somebody else does meanwhile.
STEPS: list[tuple[str, Callable[[Any, Any], Any]]] = [
    ("acquire", lambda lock, _: lock.acquire()),
    ("another acquires", lambda _, client: client.lock("job", **MADE).acquire()),
    (
        "another waits",
        lambda _, client: client.lock("job").acquire(blocking_timeout=0.01),
    ),
    ("owned", lambda lock, _: lock.owned()),
    ("extend", lambda lock, _: lock.extend(50_000)),
    ("time after extend", lambda _, client: client.ttl("job")),
    ("extend anew", lambda lock, _: lock.extend(50_000, replace_ttl=True)),
    ("time after that", lambda _, client: client.ttl("job")),
    ("reacquire", lambda lock, _: lock.reacquire()),
    ("time after reacquire", lambda _, client: client.ttl("job")),
    ("release", lambda lock, _: lock.release()),
    ("release again", lambda lock, _: lock.release()),
    ("acquire again", lambda lock, _: lock.acquire()),
    ("it expires", lambda _, client: client.pexpireat("job", 1)),
    ("extend what is lost", lambda lock, _: lock.extend(50)),
    ("reacquire what is lost", lambda lock, _: lock.reacquire()),
    ("another takes it", lambda _, client: client.lock("job", **MADE).acquire()),
    ("owned no more", lambda lock, _: lock.owned()),
    ("extend another's", lambda lock, _: lock.extend(50)),
    ("release another's", lambda lock, _: lock.release()),
    ("it is still held", lambda _, client: client.exists("job")),
]


def told(answer: object) -> object:
    """Of the seconds that are left some have passed, on either server."""
    return round(answer, -4) if type(answer) is int and answer > 1 else answer


def outcomes(port: int) -> dict[str, object]:
    found: dict[str, object] = {}
    with Redis(port=port) as client:
        client.script_flush()
        client.delete("job")
        lock = client.lock("job", **MADE)
        for name, step in STEPS:
            try:
                found[name] = told(step(lock, client))
            except LockError as error:
                found[name] = type(error)
    return found


async def async_outcomes(port: int) -> dict[str, object]:
    found: dict[str, object] = {}
    async with AsyncRedis(port=port) as client:
        await client.script_flush()
        await client.delete("job")
        lock = client.lock("job", **MADE)
        for name, step in STEPS:
            try:
                answer = step(lock, client)
                if isinstance(answer, Awaitable):
                    answer = await answer
                found[name] = told(answer)
            except LockError as error:
                found[name] = type(error)
    return found


def test_a_lock_of_redis_py_has_the_outcomes_of_a_real_server() -> None:
    real_server = servers.authority() or servers.older_server()
    if real_server is None:
        pytest.skip(servers.MISSING)

    with (
        servers.redis(real_server) as real,
        RunningServer(MemoryStore(Settings())) as running,
    ):
        expected = outcomes(real.port)
        assert expected["release another's"] not in (None, True)
        assert expected["extend"] is True

        assert outcomes(running.port) == expected
        assert asyncio.run(async_outcomes(real.port)) == expected
        assert asyncio.run(async_outcomes(running.port)) == expected
