"""A restore that fails leaves nothing that serves, and can be run again."""

import asyncio
import shutil
import subprocess
from contextlib import closing

import pytest

from felixresp.cli import main
from felixresp.cli.offline_store import open_store, settings_for
from felixresp.storage.base import Unfinished
from felixresp.storage.checkpoint.backup_file import write_chunks
from felixresp.storage.stores import open_map
from tests.shards.grow import test_directory
from tests.shards.grow.test_directory import Killed, filled, opened
from tests.storage.repair.test_command import data_of
from tests.storage.space.tmpfs import Tmpfs
from tests.support.postgresql import ALONE
from tests.support.server_process import FELIXRESP, DidNotStart, ServerProcess

backup = test_directory.backup
ALLOW = f"--store-allow={ALONE[0]}"


@pytest.fixture(params=["directory", pytest.param("database", marks=pytest.mark.slow)])
def target(request, tmp_path):
    if request.param == "database":
        return request.getfixturevalue("database")
    return str(tmp_path / "new")


def backup_of(path, **strings):
    with closing(opened(path.with_suffix(".source"))) as harness:
        for key, value in strings.items():
            harness.keyspace.set_string(0, key.encode(), value)
        harness.commit()
        assert harness.store.checkpoint(wait=True)
        with harness.store.image.reader() as records:
            path.write_bytes(b"".join(write_chunks(records)))
    return str(path)


def keys_in(target, *, sharded=False):
    """Open it as a server does."""

    async def read():
        shards, keys = [None], set()
        if sharded:
            with closing(open_map(settings_for(target, ALONE[0]))) as stored:
                await stored.create(2)
                shards = (await stored.survey()).shards
        for shard in shards:
            store, keyspace = open_store(target, ALONE[0], shard)
            store.close()
            keys.update(keyspace.databases[0])
        return keys

    return asyncio.run(read())


def die_in(place, *command):
    def die(*_):
        raise Killed

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(f"felixresp.cli.{place}", die)
        with pytest.raises(Killed):
            main([*command, ALLOW])


@pytest.mark.parametrize("place", ["restore.BackupFile", "target.Target.finish"])
def test_another_run_replaces_what_is_left(tmp_path, target, place):
    die_in(place, "restore", backup_of(tmp_path / "first", a=b"1", b=b"2"), target)

    with pytest.raises(Unfinished, match="run it again"):
        keys_in(target)
    assert main(["restore", backup_of(tmp_path / "second", c=b"3"), target, ALLOW]) == 0
    assert keys_in(target) == {b"c"}


@pytest.mark.slow
def test_so_it_does_with_shards(tmp_path, backup, target):
    die_in("shards.transfer._count_own", "restore", str(backup), target)

    with pytest.raises(Unfinished):
        keys_in(target, sharded=True)
    assert main(["restore", str(backup), target, ALLOW]) == 0
    expected = keys_in(str(tmp_path / "source"), sharded=True)
    assert keys_in(target, sharded=True) == expected


def test_a_move_is_marked_too(tmp_path, target):
    filled(source := tmp_path / "source")
    die_in("move.fill", "move", str(source), target)

    with pytest.raises(Unfinished):
        keys_in(target)
    assert main(["move", str(source), target, ALLOW]) == 0
    assert keys_in(target) == keys_in(str(source))


@pytest.mark.parametrize("is_marked", [False, True])
def test_what_a_server_wrote_stays_untouched(tmp_path, capsys, is_marked):
    file, target = backup_of(tmp_path / "file", a=b"1"), tmp_path / "new"
    filled(tmp_path / "live")
    if is_marked:  # As when an offline backup is unpacked there.
        die_in("restore.fill", "restore", file, str(target))
    shutil.copytree(tmp_path / "live", target, dirs_exist_ok=True)
    before = data_of(target)

    assert main(["restore", file, str(target)]) == 1

    assert "has data already" in capsys.readouterr().err
    changed = {path.name for path, _ in data_of(target).items() ^ before.items()}
    assert changed <= {"lock.mdb"}


@pytest.mark.slow
def test_a_lack_of_space_is_named(tmp_path):
    file = backup_of(tmp_path / "file", **{f"k{n}": bytes(10**5) for n in range(60)})
    with closing(Tmpfs(tmp_path / "disk", 30)) as disk:
        restore = *disk.wrapper, *FELIXRESP, "restore", file, disk.path / "data"
        disk.fill(leave_bytes=3 * 2**20)

        done = subprocess.run(restore, capture_output=True, text=True, check=False)

        assert "No space left on device; give the target more space" in done.stderr
        disk.free()
        with pytest.raises(DidNotStart, match="has not finished"):
            ServerProcess.start(disk.path / "data", wrapper=disk.wrapper)
        subprocess.run(restore, check=True)
