"""Readers that block on a server are woken by whatever lets an entry go."""

from __future__ import annotations

import time

import pytest

from felixresp.config import Settings
from tests.server.running import RunningServer
from tests.support.memory_store import MemoryStore
from tests.support.wire import entry_ids, named

POLL = "XREADGROUP", "GROUP", "g", "w", "BLOCK", 0, "STREAMS", "s", ">"


@pytest.fixture
def running():
    with RunningServer(MemoryStore(Settings())) as server:
        yield server


def start(running, keys, *settings):
    client = running.connect()
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    client.call("XGROUP", "CONFIG", "SET", "s", "g", *settings)
    for number, key in enumerate(keys, 1):
        client.call("XADD", "s", number, "k", key)
    return client


def test_an_ack_wakes_the_reader_that_waits_for_the_key(running) -> None:
    client, reader = start(running, "aa", "key-field", "k"), running.connect()
    client.call(*POLL)
    reader.send(*POLL)
    running.until_blocked(1)
    client.call("XACK", "s", "g", "1")

    assert entry_ids(reader.read()) == [b"2-0"]


@pytest.mark.parametrize("rate", ["rate", "key-rate"])
def test_the_timer_wakes_a_reader_when_the_rate_allows(running, rate) -> None:
    lanes = "key-field", "k", "key-max-in-flight", 0
    client = start(running, "aaa", *lanes, rate, "1 20")

    assert [entry_ids(client.call(*POLL)) for _ in range(3)] == [
        [b"1-0"],
        [b"2-0"],
        [b"3-0"],
    ]


def test_the_timer_wakes_a_reader_for_the_breakers_probe(running) -> None:
    client = start(running, "a", "breaker", "1 20")
    client.call(*POLL)
    client.call("XNACK", "s", "g", "FAIL", "IDS", 1, "1")

    assert entry_ids(client.call(*POLL)) == [b"1-0"]


def test_a_blocked_poll_gets_what_grows_too_old_behind_a_busy_key(running) -> None:
    client = start(running, "", "key-field", "k", "max-age-ms", 3_600_000)
    ids = [client.call("XADD", "s", "*", "k", "a") for _ in range(3)]
    poll = "XPOLL", "s", "g", "w", "COUNT", 1, "BLOCK", 0, "EXPIRED"
    client.call(*poll)
    readers = running.connect(), running.connect()
    for number, reader in enumerate(readers, 1):
        reader.send(*poll)
        running.until_blocked(number)
    running.server.clock.wall_ns = lambda: time.time_ns() + 7200 * 10**9

    rows = [row for reader in readers for row in reader.read()]
    assert [(row[0], named(row[2])["expired"]) for row in rows] == [
        (id_, 1) for id_ in ids[1:]
    ]
