"""Files that the server may not write, or that are deleted while it runs."""

import os
import re
import shutil
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from felixresp.cli import main
from felixresp.storage.base import StoreError
from felixresp.storage.local.lmdb_file import database_path
from tests.shards.grow.test_directory import filled, opened
from tests.storage.harness import JournalHarness, small
from tests.support.server_process import ServerProcess
from tests.support.waiting import until
from tests.support.wire import Refused, Wire

USER = 4321


@contextmanager
def denied(directory, path, mode=0o500):
    """Yield the remedy. Only root can give a file to another user; for others it gets
    the ``mode``."""
    if os.geteuid():
        path.chmod(mode)
        yield "chmod -R"
        with suppress(FileNotFoundError):
            path.chmod(0o700)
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


@pytest.mark.parametrize("name", ["", "lmdb"])
def test_an_unreadable_folder_is_not_called_missing(name):
    with TemporaryDirectory() as folder:
        filled(directory := Path(folder))

        with (
            denied(directory, directory / name, 0) as remedy,
            pytest.raises(StoreError, match=f"Permission denied.*{remedy}"),
        ):
            opened(directory)


@pytest.mark.parametrize(
    ("shards", "name"),
    [(1, ""), (1, "lmdb"), (2, ""), (2, "shard-1"), (2, "shard-1/lmdb")],
)
@pytest.mark.parametrize(
    "command", ["repair {0}", "move {0} {0}-new", "shards grow {0} 4"]
)
def test_the_tools_name_an_unreadable_folder(shards, name, command, capsys):
    with TemporaryDirectory() as folder:
        Path(folder).chmod(0o777)
        filled(directory := Path(folder, "data"))
        if shards > 1:
            assert main(["shards", "grow", str(directory), str(shards)]) == 0

        # Another user may not be able to import the command's modules.
        main([*command.format(f"{folder}/none").split()])
        capsys.readouterr()
        with denied(directory, directory / name, 0) as remedy:
            assert main(command.format(directory).split()) == 1

    assert re.search(f"Permission denied.*{remedy}", capsys.readouterr().err)


def test_a_running_server_does_not_call_an_unreadable_database_deleted():
    with (
        TemporaryDirectory() as folder,
        closing(JournalHarness(Path(folder), small())) as harness,
    ):
        harness.open()
        harness.append()
        harness.commit()

        with denied(Path(folder), harness.directory / "lmdb", 0) as remedy:
            assert not harness.store.checkpoint(wait=True)
            assert re.search(
                f"Permission denied.*{remedy}", harness.store.write_error()
            )

        assert harness.store.checkpoint(wait=True)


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
