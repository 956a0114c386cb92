"""Commits whose answer is lost: each change is there once, and is answered. Where
changes are lost, that is noticed, and takes no others with it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from threading import Event
from unittest.mock import AsyncMock, Mock

import asyncpg
import pytest

from felixresp.storage.base import Failure
from felixresp.storage.formats import records
from felixresp.storage.postgresql import large_frames
from tests.storage.harness import small
from tests.storage.postgresql.harness import PostgresHouse
from tests.storage.postgresql.proxy import Breaks, Proxy, after_commit
from tests.support.postgresql import DISCONNECT_OTHERS, Postgres, execute, store_flags
from tests.support.server_process import ServerProcess
from tests.support.waiting import Deadline
from tests.support.wire import Wire

ENTRIES = 20


def before_commit() -> Breaks:
    """Every other frame never arrives; then it is sent again."""
    frames = 0

    def breaks(data: bytes, from_server: bool) -> bool:
        nonlocal frames
        if from_server or b"entry-" not in data:
            return False
        frames += 1
        return frames % 2 == 1

    return breaks


def start(directory: Path, url: str) -> ServerProcess:
    return ServerProcess.start(directory, *store_flags(url))


@pytest.mark.parametrize(
    "breaks", [after_commit, before_commit()], ids=["after", "before"]
)
def test_a_lost_connection_adds_no_entry_twice_and_loses_none(
    breaks: Breaks, postgres: Postgres, database: str, tmp_path: Path
) -> None:
    with Proxy(postgres.port, breaks) as proxy:
        url = proxy.url(database)
        with start(tmp_path, url) as server, Wire(server.port) as wire:
            entries = [f"entry-{number}" for number in range(ENTRIES)]
            added = [wire.call("XADD", "s", "*", "f", entry) for entry in entries]
            found = wire.call("XRANGE", "s", "-", "+")
    with start(tmp_path, database) as server, Wire(server.port) as wire:
        kept = wire.call("XRANGE", "s", "-", "+")

    assert proxy.broken >= ENTRIES
    assert [entry_id for entry_id, _ in found] == added
    assert kept == found


@pytest.fixture
def house(database: str) -> Iterator[PostgresHouse]:
    house = PostgresHouse(database, small(checkpoint_bytes=2**30))
    house.open()
    yield house
    house.close()


def test_a_large_frame_is_sent_in_pieces_and_stored_whole(
    house: PostgresHouse, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(large_frames, "LARGE_BYTES", 2000)
    monkeypatch.setattr(large_frames, "PIECE_BYTES", 1000)
    link = house.store._commits.link
    monkeypatch.setattr(link, "_run", sent := AsyncMock(wraps=link._run))
    for _ in range(2):
        house.append(300)
        house.commit()
        house.finish()
    before = house.describe()

    house.crash()

    assert house.describe() == before
    words = [word for call in sent.call_args_list for word in call.args[2]]
    assert max(len(word) for word in words if isinstance(word, bytes)) == 1000


def test_commits_that_postgresql_lost_are_noticed(house: PostgresHouse) -> None:
    house.add(3)
    # A standby that did not have everything took over.
    forget = "update felixresp.partition set seq = seq - 2"
    execute(house.url, f"{forget}; {DISCONNECT_OTHERS}")

    house.add(1)

    assert house.failures == [Failure.IN_DOUBT]


def test_no_commit_follows_one_that_failed_unexpectedly(
    house: PostgresHouse, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its acknowledgement would cover the missing frame too."""
    house.add(1)
    with monkeypatch.context() as patch:
        patch.setattr(records, "seal", Mock(side_effect=MemoryError))
        house.add(1)
    house.add(1)

    assert (house.durable, house.failures) == ([1], [Failure.IN_DOUBT])
    house.crash()
    assert house.stream().length == 1


def test_a_password_file_that_is_unreadable_for_a_moment_is_waited_out(
    house: PostgresHouse, monkeypatch: pytest.MonkeyPatch
) -> None:
    house.add(1)
    connect, errors = asyncpg.connect, [ValueError()] * 6

    async def connect_later(*args: object, **options: object) -> object:
        if errors:
            raise errors.pop()
        return await connect(*args, **options)

    execute(house.url, DISCONNECT_OTHERS)
    monkeypatch.setattr(asyncpg, "connect", connect_later)
    house.add(1)

    assert (house.durable, house.failures, errors) == ([1, 2], [], [])


def lose_a_checkpoint(house: PostgresHouse) -> None:
    """It is confirmed; then a standby takes over that has all but that."""
    tables = ("record", "frame")
    for name in tables:
        execute(house.url, f"create table {name} as table felixresp.{name}")
    assert house.store.checkpoint(wait=True)
    for name in tables:
        back = f"truncate felixresp.{name}; insert into felixresp.{name} table {name}"
        execute(house.url, back)
    execute(house.url, DISCONNECT_OTHERS)


@pytest.mark.parametrize("first", [True, False], ids=["the first", "a later one"])
def test_no_checkpoint_builds_on_one_that_postgresql_lost(
    house: PostgresHouse, first: bool
) -> None:
    """It would delete the frames, which alone have those changes now."""
    house.add(3)
    if not first:
        assert house.store.checkpoint(wait=True)
    house.add(7)
    expected = house.describe()
    lose_a_checkpoint(house)

    house.stop()

    assert house.describe() == expected


@pytest.mark.parametrize("restarts", [False, True], ids=["later", "its first"])
def test_a_commit_notices_that_postgresql_lost_a_checkpoint(
    house: PostgresHouse, restarts: bool
) -> None:
    house.add(7)
    if restarts:
        house.crash()
    lose_a_checkpoint(house)

    house.add(1)

    assert house.failures == [Failure.IN_DOUBT]
    house.open()
    house.add(2)
    assert house.store.checkpoint(wait=True)
    house.crash()
    assert house.stream().length == 9


def test_who_lost_the_data_with_a_checkpoint_is_fenced(house: PostgresHouse) -> None:
    """To open the store again it would wait for the new owner, and serve nobody."""
    house.add(7)
    lose_a_checkpoint(house)
    execute(house.url, "update felixresp.partition set node = 'another'")

    house.add(1)

    assert house.failures == [Failure.NOT_WRITTEN]


def test_a_checkpoint_of_what_was_undone_is_not_written(
    house: PostgresHouse, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It would hide the frames that came after the store was opened again."""
    reopened, encode = Event(), records.encode_state
    monkeypatch.setattr(
        records, "encode_state", lambda state: reopened.wait() and encode(state)
    )
    monkeypatch.setattr("felixresp.storage.postgresql.commits._FRAME_BYTES_MAX", 5000)
    house.add(1)
    house.append(key=b"too large", size=6000)
    house.commit()
    house.store.checkpoint(wait=False)
    checkpoint = house.store._checkpointer._checkpoint
    deadline = Deadline()
    while not checkpoint.started:
        deadline.check()
        house.tick()
    house.finish()
    house.open()
    house.add(2)

    reopened.set()
    checkpoint._thread.join()
    house.crash()

    assert house.failures == [Failure.IN_DOUBT]
    assert house.stream().length == 3
    assert house.keyspace.get(0, b"too large") is None
