"""Files that the server may not write, or that are deleted while it runs."""

import os
import shutil
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from felixresp.storage.base import StoreError
from felixresp.storage.local.lmdb_file import database_path
from tests.shards.grow.test_directory import filled, opened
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
    os.seteuid(USER)
    try:
        yield f"belongs to root, and this process runs as {USER}: run `chown -R {USER} "
    finally:
        os.seteuid(0)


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


@pytest.mark.slow
def test_a_checkpoint_replaces_deleted_segments(tmp_path):
    flags = "--journal-segment-bytes", "1mb"
    with ServerProcess.start(tmp_path, *flags) as server, Wire(server.port) as wire:
        for _ in range(30):
            wire.call("RPUSH", "jobs", bytes(100_000))
        for path in tmp_path.glob("journal-*"):
            path.unlink()

        until(lambda: any("was deleted or moved" in line for line in server.lines))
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
