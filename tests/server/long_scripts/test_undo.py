"""What an undone script leaves: rates and breakers, but no copy of the data."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from pathlib import Path

import pytest

from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.strings.string_value import String
from felixresp.storage.base import Recovered
from felixresp.storage.local.store import JournalStore
from tests.server.long_scripts.spinning import spinning
from tests.server.running import STORES, Peer, RunningServer

WRITE = "redis.call('set', 'k', 1)"
READ = ("XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "STREAMS", "s", ">")


@pytest.fixture
def running(tmp_path: Path) -> Iterator[RunningServer]:
    with RunningServer(STORES["journal"](tmp_path)) as server:
        yield server


def with_group(running: RunningServer, *settings: str) -> Peer:
    """Its client holds the first of three entries."""
    client = running.connect()
    client.call_many([
        ["XGROUP", "CREATE", "s", "g", 0, "MKSTREAM"],
        ["XGROUP", "CONFIG", "SET", "s", "g", *settings],
        *(["XADD", "s", f"{n}-1", "tenant", "a"] for n in (1, 2, 3)),
    ])  # fmt: skip
    assert client.call(*READ)
    return client


@pytest.mark.parametrize(
    "settings",
    [("rate", "1 3600000"), ("key-field", "tenant", "key-rate", "1 3600000")],
    ids=["rate", "key-rate"],
)
def test_a_rate_stays_used(running: RunningServer, settings: tuple[str, ...]) -> None:
    client = with_group(running, *settings)
    client.call("XACK", "s", "g", "1-1")

    with spinning(running, WRITE):
        pass

    assert client.call(*READ) is None


@pytest.mark.parametrize("first", [WRITE, "redis.call('xack', 's', 'g', '1-1')"])
def test_a_breaker_stays_open(running: RunningServer, first: str) -> None:
    client = with_group(running, "breaker", "1 3600000")
    client.call(*READ)
    client.call("XNACK", "s", "g", "FAIL", "IDS", 1, "2-1")

    with spinning(running, first):
        pass

    assert client.call(*READ) is None
    client.call("XACK", "s", "g", "1-1")
    assert client.call(*READ)


def test_an_undone_nack_opens_no_breaker(running: RunningServer) -> None:
    client = with_group(running, "breaker", "1 3600000")

    with spinning(running, "redis.call('xnack', 's', 'g', 'FAIL', 'IDS', 1, '1-1')"):
        pass

    assert client.call(*READ)


class CountingStore:
    """Notes how many strings with the key ``old`` exist before each load."""

    def __init__(self, store: JournalStore) -> None:
        self.counts: list[int] = []
        self._store = store

    def open(self, keyspace: Keyspace) -> Recovered:
        gc.unfreeze()  # Or they are not listed.
        strings = (each for each in gc.get_objects() if type(each) is String)
        self.counts.append(sum(each.key == b"old" for each in strings))
        return self._store.open(keyspace)

    def __getattr__(self, name: str) -> object:
        return getattr(self._store, name)


@pytest.mark.slow
def test_the_old_data_is_freed_before_the_new_is_loaded(running: RunningServer) -> None:
    dataset = running.server.dataset
    with_group(running, "rate", "9 1000").call_many([["SET", "old", 1], ["SAVE"]])
    store = CountingStore(dataset.store)  # type: ignore[arg-type]
    running.look(lambda _: setattr(dataset, "store", store))
    gc.freeze()  # As a server does with its data.

    with spinning(running, "redis.call('append', 'old', 1)"):
        pass

    assert store.counts == [0]
