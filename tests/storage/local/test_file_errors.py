"""Files that the server may not write, or that are deleted while it runs."""

import os
import shutil
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from felixresp.storage.base import StoreError
from felixresp.storage.local.lmdb_file import database_path
from tests.shards.grow.test_directory import filled, opened
from tests.storage.harness import JournalHarness, small
from tests.support.server_process import ServerProcess
from tests.support.waiting import until
from tests.support.wire import Refused, Wire

USER = 4321


@contextmanager
def denied(directory, path):
    """Yield the remedy. Only root can give a file to another user."""
    if os.geteuid():
        path.chmod(0o500)
        yield "chmod -R"
        return
    for each in {directory, *directory.rglob("*")} - {path}:
        shutil.chown(each, USER)
    os.setresuid(USER, USER, 0)
    try:
        yield f"belongs to root, and this process runs as {USER}: run `chown -R {USER} "
    finally:
        os.setresuid(0, 0, 0)


@pytest.mark.parametrize("name", ["lock", "lmdb/lock.mdb", "lmdb/data.mdb"])
def test_a_wrong_owner_is_named(name):
    with TemporaryDirectory() as folder:
        filled(directory := Path(folder))

        with (
            denied(directory, directory / name) as remedy,
            pytest.raises(StoreError, match=remedy) as raised,
        ):
            opened(directory)

    assert "space" not in str(raised.value)


def test_a_segment_that_cannot_be_recycled_is_deleted():
    settings = small(checkpoint_bytes=2**30)
    with (
        TemporaryDirectory() as folder,
        closing(JournalHarness(Path(folder), settings)) as harness,
    ):
        harness.open()
        for _ in range(4):
            harness.append(size=settings.journal_segment_bytes // 2)
            harness.commit()
            harness.store._preallocator.retry_now()  # It waits for the next segments.
        used = sorted(harness.directory.glob("journal-*"))[1]  # The first is short.

        with denied(Path(folder), used):
            harness.checkpoint()

            until(lambda: not used.exists())


@pytest.mark.slow
def test_a_checkpoint_replaces_deleted_segments(tmp_path):
    flags = "--journal-segment-bytes", "1mb"
    with ServerProcess.start(tmp_path, *flags) as server, Wire(server.port) as wire:
        for _ in range(30):
            wire.call("RPUSH", "jobs", bytes(100_000))
        for path in tmp_path.glob("journal-*"):
            path.unlink()

        until(lambda: server.logged("was deleted or moved"))
        until(lambda: b"aof_current_size:0" in wire.call("INFO", "persistence"))
        wire.call("RPUSH", "jobs", "later")
        server.kill()

    with ServerProcess.start(tmp_path) as server, Wire(server.port) as wire:
        assert wire.call("LLEN", "jobs") == 31


def test_a_database_that_is_moved_away_is_not_created_again(tmp_path):
    path = database_path(tmp_path)
    with ServerProcess.start(tmp_path) as server, Wire(server.port) as wire:
        wire.call("SET", "job", "1")
        moved = path.rename(tmp_path / "moved")

        with pytest.raises(Refused, match="was deleted or moved"):
            wire.call("SAVE")

        assert not path.exists()
        moved.rename(path)
        assert wire.call("SAVE") == b"OK"


@pytest.mark.slow
def test_a_deleted_database_is_reported_before_a_checkpoint_is_due(tmp_path):
    flags = "--checkpoint-seconds", "3600"
    with ServerProcess.start(tmp_path, *flags) as server, Wire(server.port) as wire:
        wire.call("SET", "job", "1")
        database_path(tmp_path).unlink()

        until(lambda: server.logged("was deleted or moved"))
