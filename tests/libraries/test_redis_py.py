"""redis-py's PubSub, as applications use it, on both protocols."""

from __future__ import annotations

import asyncio
import queue
from collections.abc import Iterator
from typing import Any

import pytest
import redis
import redis.asyncio
from redis.cache import CacheConfig

from felixresp.config import Settings
from tests.server.running import RunningServer
from tests.support.memory_store import MemoryStore
from tests.support.waiting import WAIT_S, until


@pytest.fixture
def running() -> Iterator[RunningServer]:
    with RunningServer(MemoryStore(Settings())) as server:
        yield server


@pytest.fixture(params=[2, 3])
def client(request: pytest.FixtureRequest, running: RunningServer) -> Iterator[Any]:
    with redis.Redis(port=running.port, protocol=request.param) as client:
        yield client


def next_message(pubsub: Any) -> tuple[Any, Any, Any]:
    message = pubsub.get_message(timeout=WAIT_S)
    return message["type"], message["channel"], message["data"]


def test_channels_patterns_and_leaving_them(client: Any) -> None:
    with client.pubsub() as pubsub:
        pubsub.subscribe("news", "other")
        pubsub.psubscribe("n*")
        heard = [next_message(pubsub) for _ in range(3)]
        assert client.publish("news", "hello") == 2
        heard += [next_message(pubsub) for _ in range(2)]
        pubsub.unsubscribe()
        pubsub.punsubscribe("n*")
        heard += [next_message(pubsub) for _ in range(3)]

        assert heard == [
            ("subscribe", b"news", 1),
            ("subscribe", b"other", 2),
            ("psubscribe", b"n*", 3),
            ("message", b"news", b"hello"),
            ("pmessage", b"news", b"hello"),
            ("unsubscribe", b"news", 2),
            ("unsubscribe", b"other", 1),
            ("punsubscribe", b"n*", 0),
        ]
        assert not pubsub.subscribed


def test_ping_and_an_empty_wait(client: Any) -> None:
    with client.pubsub(ignore_subscribe_messages=True) as pubsub:
        pubsub.subscribe("c")
        pubsub.get_message(timeout=WAIT_S)  # the confirmation, which is ignored

        assert pubsub.get_message(timeout=0.01) is None
        pubsub.ping("hello")
        client.publish("c", "m")
        kinds = {next_message(pubsub)[0], next_message(pubsub)[0]}

    assert kinds == {"pong", "message"}


def test_a_thread_that_handles_messages(client: Any) -> None:
    heard: queue.SimpleQueue[Any] = queue.SimpleQueue()
    pubsub = client.pubsub()
    pubsub.subscribe(c=lambda message: heard.put(message["data"]))
    pubsub.get_message(timeout=WAIT_S)

    thread = pubsub.run_in_thread(sleep_time=0.01)
    client.publish("c", "m")

    assert heard.get(timeout=WAIT_S) == b"m"
    thread.stop()
    thread.join(WAIT_S)


def test_a_listener_that_lost_its_connection_listens_again(client: Any) -> None:
    with client.pubsub() as pubsub:
        pubsub.subscribe("c")
        pubsub.psubscribe("*")
        next_message(pubsub), next_message(pubsub)

        assert client.client_kill_filter(_type="pubsub") == 1
        again = {next_message(pubsub)[0] for _ in range(2)}
        client.publish("c", "m")

        assert again == {"subscribe", "psubscribe"}
        assert next_message(pubsub) == ("message", b"c", b"m")


def test_events_of_a_stream(client: Any) -> None:
    client.config_set("notify-keyspace-events", "Kt")
    with client.pubsub(ignore_subscribe_messages=True) as pubsub:
        pubsub.psubscribe("__keyspace@0__:*")
        pubsub.get_message(timeout=WAIT_S)

        client.xadd("s", {"f": "v"})

        assert next_message(pubsub) == ("pmessage", b"__keyspace@0__:s", b"xadd")


@pytest.mark.parametrize("protocol", [2, 3])
def test_the_asyncio_client_listens(running: RunningServer, protocol: int) -> None:
    async def listen() -> list[Any]:
        client = redis.asyncio.Redis(port=running.port, protocol=protocol)
        heard = []
        async with client, client.pubsub() as pubsub:
            await pubsub.subscribe("c")
            async for message in pubsub.listen():
                heard.append((message["type"], message["data"]))
                if len(heard) == 3:
                    break
                await client.publish("c", len(heard))
        return heard

    heard = asyncio.run(listen())

    assert heard == [("subscribe", 1), ("message", b"1"), ("message", b"2")]


def test_its_cache_hears_of_changes(running: RunningServer) -> None:
    config = CacheConfig()
    with (
        redis.Redis(port=running.port, protocol=3, cache_config=config) as caching,
        redis.Redis(port=running.port) as other,
    ):
        other.set("k", "1")
        assert [caching.get("k"), caching.get("k")] == [b"1", b"1"]
        assert caching.get_cache().size == 1

        calls = running.look(lambda server: server.statistics.total)
        assert caching.get("k") == b"1"
        assert running.look(lambda server: server.statistics.total) == calls

        other.set("k", "2")
        until(lambda: caching.get("k") == b"2")
