"""A large batch is encoded in pieces, and stored whole or not at all."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from threading import current_thread, main_thread
from unittest.mock import AsyncMock

import pytest

from felixresp.engine.collections.deltas import PUT, REMOVE
from felixresp.engine.collections.set_value import SetValue
from felixresp.storage.base import Batch
from felixresp.storage.formats import pieces
from felixresp.storage.local.disk import Disk
from felixresp.storage.postgresql import commits, large_frames
from tests.storage.harness import JournalHarness, StoreHarness, small
from tests.storage.postgresql.harness import PostgresHarness

pytestmark = pytest.mark.slow(everywhere=True)

SETTINGS = {"checkpoint_bytes": 2**30}
MEMBERS = [b"%099d" % number for number in range(300)]


@pytest.fixture(params=["journal", "postgresql", "no temporary table"])
def harness(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[StoreHarness]:
    harness: StoreHarness = JournalHarness(tmp_path, small(**SETTINGS))
    if request.param != "journal":
        harness = PostgresHarness(request.getfixturevalue("database"), harness.settings)
    if request.param == "postgresql":
        monkeypatch.setattr(commits, "_FRAME_BYTES_MAX", 10_000)
    else:
        monkeypatch.setattr(large_frames, "send_pieces", AsyncMock(return_value=False))
    monkeypatch.setattr(pieces, "PIECE_BYTES", 1000)
    harness.open()
    yield harness
    harness.close()


def commit_large(harness: StoreHarness) -> None:
    keyspace = harness.keyspace
    value = SetValue(keyspace.ledger, keyspace.ledger.number(), 0, b"set")
    keyspace.add(value)
    for member in MEMBERS:
        keyspace.edit(value, PUT, [member], b"")
    keyspace.edit(value, REMOVE, MEMBERS[1:], b"")
    harness.append(100)
    harness.store.submit(Batch(keyspace.take(), is_large=True))


@pytest.mark.parametrize("saved", [False, True])
def test_it_is_recovered_with_the_commits_around_it(
    harness: StoreHarness, saved: bool
) -> None:
    harness.append()
    harness.commit()
    commit_large(harness)
    if saved:  # Its position counts the frames that are not sent yet.
        harness.store.checkpoint(wait=True)
    harness.append()
    harness.commit()
    harness.finish()
    before = harness.describe()

    harness.crash()

    assert harness.describe() == before


class Killed(Exception):
    pass


class DyingDisk(Disk):
    writes_left = -1

    def write(self, file: int, data: bytes, offset: int) -> None:
        if current_thread() is main_thread():  # Another one preallocates segments.
            self.writes_left -= 1
            if not self.writes_left:
                raise Killed
        super().write(file, data, offset)


def test_a_crash_between_two_pieces_leaves_none(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pieces, "PIECE_BYTES", 1000)
    harness = JournalHarness(tmp_path, small(**SETTINGS), disk := DyingDisk())
    harness.open()
    harness.append()
    harness.commit()
    harness.make_segments()
    before, disk.writes_left = harness.describe(), 50

    with pytest.raises(Killed):
        commit_large(harness)
    harness.crash()

    assert harness.describe() == before
    harness.close()
