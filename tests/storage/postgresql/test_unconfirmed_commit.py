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
from tests.storage.postgresql.harness import PostgresHarness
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
def harness(database: str) -> Iterator[PostgresHarness]:
    harness = PostgresHarness(database, small(checkpoint_bytes=2**30))
    harness.open()
    yield harness
    harness.close()


def test_a_large_frame_is_sent_in_pieces_and_stored_whole(
    harness: PostgresHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(large_frames, "LARGE_BYTES", 2000)
    monkeypatch.setattr(large_frames, "PIECE_BYTES", 1000)
    link = harness.store._commits.link
    monkeypatch.setattr(link, "_run", sent := AsyncMock(wraps=link._run))
    for _ in range(2):
        harness.append(300)
        harness.commit()
        harness.finish()
    before = harness.describe()

    harness.crash()

    assert harness.describe() == before
    words = [word for call in sent.call_args_list for word in call.args[2]]
    assert max(len(word) for word in words if isinstance(word, bytes)) == 1000


def test_commits_that_postgresql_lost_are_noticed(harness: PostgresHarness) -> None:
    harness.add(3)
    # A standby that did not have everything took over.
    forget = "update felixresp.partition set seq = seq - 2"
    execute(harness.url, f"{forget}; {DISCONNECT_OTHERS}")

    harness.add(1)

    assert harness.failures == [Failure.IN_DOUBT]


def test_no_commit_follows_one_that_failed_unexpectedly(
    harness: PostgresHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its acknowledgement would cover the missing frame too."""
    harness.add(1)
    with monkeypatch.context() as patch:
        patch.setattr(records, "seal", Mock(side_effect=MemoryError))
        harness.add(1)
    harness.add(1)

    assert (harness.durable, harness.failures) == ([1], [Failure.IN_DOUBT])
    harness.crash()
    assert harness.stream().length == 1


def test_a_password_file_that_is_unreadable_for_a_moment_is_waited_out(
    harness: PostgresHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    harness.add(1)
    connect, errors = asyncpg.connect, [ValueError()] * 6

    async def connect_later(*args: object, **options: object) -> object:
        if errors:
            raise errors.pop()
        return await connect(*args, **options)

    execute(harness.url, DISCONNECT_OTHERS)
    monkeypatch.setattr(asyncpg, "connect", connect_later)
    harness.add(1)

    assert (harness.durable, harness.failures, errors) == ([1, 2], [], [])


def lose_a_checkpoint(harness: PostgresHarness) -> None:
    """It is confirmed; then a standby takes over that has all but that."""
    tables = ("record", "frame")
    for name in tables:
        execute(harness.url, f"create table {name} as table felixresp.{name}")
    assert harness.store.checkpoint(wait=True)
    for name in tables:
        back = f"truncate felixresp.{name}; insert into felixresp.{name} table {name}"
        execute(harness.url, back)
    execute(harness.url, DISCONNECT_OTHERS)


@pytest.mark.parametrize("first", [True, False], ids=["the first", "a later one"])
def test_no_checkpoint_builds_on_one_that_postgresql_lost(
    harness: PostgresHarness, first: bool
) -> None:
    """It would delete the frames, which alone have those changes now."""
    harness.add(3)
    if not first:
        assert harness.store.checkpoint(wait=True)
    harness.add(7)
    expected = harness.describe()
    lose_a_checkpoint(harness)

    harness.stop()

    assert harness.describe() == expected


@pytest.mark.parametrize("restarts", [False, True], ids=["later", "its first"])
def test_a_commit_notices_that_postgresql_lost_a_checkpoint(
    harness: PostgresHarness, restarts: bool
) -> None:
    harness.add(7)
    if restarts:
        harness.crash()
    lose_a_checkpoint(harness)

    harness.add(1)

    assert harness.failures == [Failure.IN_DOUBT]
    harness.open()
    harness.add(2)
    assert harness.store.checkpoint(wait=True)
    harness.crash()
    assert harness.stream().length == 9


def test_who_lost_the_data_with_a_checkpoint_is_fenced(
    harness: PostgresHarness,
) -> None:
    """To open the store again it would wait for the new owner, and serve nobody."""
    harness.add(7)
    lose_a_checkpoint(harness)
    execute(harness.url, "update felixresp.partition set node = 'another'")

    harness.add(1)

    assert harness.failures == [Failure.NOT_WRITTEN]


def test_a_checkpoint_of_what_was_undone_is_not_written(
    harness: PostgresHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It would hide the frames that came after the store was opened again."""
    reopened, encode = Event(), records.encode_state
    monkeypatch.setattr(
        records, "encode_state", lambda state: reopened.wait() and encode(state)
    )
    monkeypatch.setattr("felixresp.storage.postgresql.commits._FRAME_BYTES_MAX", 5000)
    harness.add(1)
    harness.append(key=b"too large", size=6000)
    harness.commit()
    harness.store.checkpoint(wait=False)
    checkpoint = harness.store._checkpointer._checkpoint
    deadline = Deadline()
    while not checkpoint.started:
        deadline.check()
        harness.tick()
    harness.finish()
    harness.open()
    harness.add(2)

    reopened.set()
    checkpoint._thread.join()
    harness.crash()

    assert harness.failures == [Failure.IN_DOUBT]
    assert harness.stream().length == 3
    assert harness.keyspace.get(0, b"too large") is None
