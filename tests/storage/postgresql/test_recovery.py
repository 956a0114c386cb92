"""The next owner goes on where the last one ended. It may load the data ahead."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from felixresp.engine.keys.keyspace import Keyspace
from felixresp.storage.postgresql.connecting import Address
from felixresp.storage.postgresql.io_thread import IOThread
from felixresp.storage.postgresql.link import Links
from felixresp.storage.postgresql.record_table import RecordTable
from felixresp.storage.postgresql.recovery import Preload
from felixresp.storage.postgresql.reserve import Reserve
from tests.postgresql import DISCONNECT_OTHERS, execute
from tests.state import describe
from tests.storage.house import small
from tests.storage.postgresql.house import PostgresHouse


@pytest.fixture
def owner(database: str) -> Iterator[PostgresHouse]:
    house = PostgresHouse(
        database, small(checkpoint_bytes=2**30, cache_max_bytes=2**30)
    )
    house.open()
    yield house
    house.close()


@pytest.fixture
def load(database: str) -> Iterator[Callable[[], Preload]]:
    """Does so now, as another server."""
    io = IOThread()
    links = Links(Address(database), "another")
    table = RecordTable(links, io, Reserve(links), lambda: 0, lambda: None)

    def load() -> Preload:
        ahead = Preload(table, Keyspace(small()))
        ahead.join()
        return ahead

    yield load
    table.close()
    io.close()


def test_a_successor_goes_on_from_what_it_had_loaded(
    owner: PostgresHouse, load: Callable[[], Preload]
) -> None:
    owner.add(4)
    ahead = load()
    last = owner.add(4)

    recovery = ahead.result(last)
    assert recovery is not None
    recovery.replay(last)

    assert describe(recovery.keyspace, 0) == describe(owner.keyspace, 0)


def test_what_was_loaded_before_another_checkpoint_is_of_no_use(
    owner: PostgresHouse, load: Callable[[], Preload]
) -> None:
    owner.add(4)
    ahead = load()
    owner.checkpoint()

    assert ahead.result(owner.add(1)) is None


def test_frames_that_postgresql_lost_are_not_kept(
    owner: PostgresHouse, load: Callable[[], Preload]
) -> None:
    last = owner.add(4)

    assert load().result(last - 1) is None
    assert load().result(last) is not None


@pytest.mark.parametrize("end", [PostgresHouse.crash, PostgresHouse.stop])
@pytest.mark.parametrize("disconnects", [False, True])
def test_what_follows_a_checkpoint_that_overtook_its_frames_is_kept(
    owner: PostgresHouse, database: str, end: Callable[..., object], disconnects: bool
) -> None:
    """Nothing is sent while a checkpoint is waited for, as by SAVE or at a stop."""
    owner.add(1)
    for _ in range(2):
        owner.append()
        owner.commit()
        assert owner.store.checkpoint(wait=True)
    end(owner)
    if disconnects:  # Then it asks whether its first frame was written.
        owner.store._commits.verify()
        owner.finish()
        execute(database, DISCONNECT_OTHERS)

    owner.add(3)
    owner.crash()

    assert owner.failures == []
    assert owner.stream().length == 6
