"""``felixresp repair``: its question, its refusals, its files, and shards."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import lmdb
import pytest

from felixresp.shard_map import key_slot
from felixresp.storage.base import Corrupt, StoreError, Unfinished
from felixresp.storage.formats import records
from felixresp.storage.local.disk import Disk, Lock
from felixresp.storage.local.repair import files
from felixresp.storage.local.shards.shard_contents import opened
from felixresp.storage.local.shards.shard_file import finish_map_change, read_shards
from tests.released.test_data import HERE, unpack
from tests.storage.repair.samples import (
    Layout,
    contents,
    files_of,
    find_in_journal,
    flip,
    repair,
)


def run(*arguments: object, answer: str = "") -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "felixresp", "repair", *map(str, arguments)]
    return subprocess.run(
        command, input=answer, capture_output=True, text=True, check=False, timeout=60
    )


def data_of(directory: Path) -> dict[Path, bytes]:
    return {
        path: data for path, data in files_of(directory).items() if path.name != "lock"
    }


def refusal(directory: Path) -> str:
    before = data_of(directory)
    with pytest.raises(StoreError) as raised:
        repair(directory)
    assert data_of(directory) == before
    return str(raised.value)


@pytest.mark.slow
def test_nothing_changes_before_a_yes(stopped):
    Layout(stopped).ruin("values", b"outcome-jobs-1-17")
    before, line = files_of(stopped), "dropped: string 'result:jobs-1-17'"

    dry, unanswered = run(stopped, "--dry-run", "--yes"), run(stopped)

    assert (dry.returncode, unanswered.returncode) == (0, 1)
    assert line in dry.stdout
    assert "records read: " in dry.stderr
    assert "--yes" in unanswered.stderr
    assert files_of(stopped) == before
    assert run(stopped, answer="y\n").returncode == 0
    assert line in (stopped / "damaged-1/report.txt").read_text()
    assert (stopped / "damaged-1/data.mdb").read_bytes() == before[
        Path("lmdb/data.mdb")
    ]
    assert "is intact" in run(stopped, "--yes").stdout


@pytest.mark.slow
def test_a_url_is_refused_without_its_password():
    result = run("postgresql://ann:secret@localhost/jobs")

    assert result.returncode == 1
    assert "PostgreSQL" in result.stderr
    assert "secret" not in result.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    sorted(
        str(p.relative_to(HERE))
        for p in HERE.glob("*/*.t*gz")
        if p.name not in ("unfinished.tgz", "interrupted.tar.gz")
    ),
)
def test_what_any_release_left_is_intact(tmp_path, name):
    unpack(HERE / name, tmp_path)
    before = data_of(tmp_path)

    assert repair(tmp_path) == ""
    assert data_of(tmp_path) == before


def test_a_restore_that_a_release_left_unfinished_is_refused(tmp_path):
    unpack(HERE / "0.6.0/interrupted.tar.gz", tmp_path)
    before = data_of(tmp_path)

    with pytest.raises(Unfinished):
        repair(tmp_path)
    assert data_of(tmp_path) == before


@pytest.mark.slow
@pytest.mark.parametrize("table", ["meta", "state"])
def test_a_store_that_was_killed_in_a_large_checkpoint(tmp_path, table):
    (directory := tmp_path / "data").mkdir()
    unpack(HERE / "0.4.0/killed-in-checkpoint.tgz", directory)
    before, layout = contents(directory), Layout(directory)
    layout.zero(layout.pages[table][0])

    assert repair(directory)
    assert contents(directory) == before


def test_a_directory_in_use_is_refused(stopped):
    lock = Lock(stopped, Disk())
    try:
        assert f"in use by process {os.getpid()}" in refusal(stopped)
    finally:
        lock.release()


def test_other_data_is_refused(tmp_path):
    assert "no data of felixresp" in refusal(tmp_path)
    with (
        lmdb.open(str(tmp_path / "lmdb"), lib_version=0) as env,
        env.begin(write=True) as txn,
    ):
        txn.put(b"state", b"theirs")
    assert "another program's" in refusal(tmp_path)
    (tmp_path / "lmdb/data.mdb").write_bytes(b"some text" * 2000)
    assert "another program's" in refusal(tmp_path)


@pytest.mark.parametrize("table", [b"values", b"unheard-of"])
def test_a_later_release_is_refused(stopped, table):
    key, record = bytes(8), bytes([records.RECORD_VERSION + 1])
    with (
        lmdb.open(str(stopped / "lmdb"), max_dbs=1) as env,
        env.begin(write=True) as txn,
    ):
        txn.put(key, records.seal(key, record), db=env.open_db(table, txn))

    assert "use the release that wrote it" in refusal(stopped)


def test_it_needs_space_for_its_copy(stopped, monkeypatch):
    monkeypatch.setattr(Disk, "free_bytes", lambda *_: 2**20)

    assert "has 1 MiB free" in refusal(stopped)


def test_new_files_get_the_owner_and_mode_of_the_old(killed):
    flip(*find_in_journal(killed, b"jobs-2-20"))
    owner = os.getuid() or 4321
    for path in (killed, *killed.rglob("*")):
        os.chown(path, owner, -1)
        path.chmod(0o750 if path.is_dir() else 0o640)

    assert repair(killed)

    for path in killed.rglob("*"):
        assert path.stat().st_uid == owner
        assert path.is_dir() or path.stat().st_mode & 0o777 == 0o640


@pytest.mark.slow
def test_after_a_kill_at_any_step_a_rerun_finishes(killed, tmp_path, monkeypatch):
    before, copies = contents(killed), []
    flip(*find_in_journal(killed, b"jobs-2-20"))

    def copy(_: Path) -> None:
        copies.append(shutil.copytree(killed, tmp_path / f"{len(copies)}/data"))

    with monkeypatch.context() as patch:
        patch.setattr(files, "sync_directory", copy)
        repair(killed)

    assert len(copies) > 3
    for directory in copies:
        with suppress(Corrupt):
            assert contents(directory) == before
        repair(directory)
        assert contents(directory) == before
        assert not (directory / "lmdb/repairing").exists()


@pytest.fixture
def sharded(tmp_path: Path) -> Path:
    unpack(HERE / "0.4.0/shards.tar.gz", tmp_path)
    return tmp_path


@pytest.mark.parametrize("name", ["shards.json", "shard-1/identity.json"])
@pytest.mark.parametrize("is_missing", [True, False])
def test_the_map_and_the_identities_replace_each_other(sharded, name, is_missing):
    path, before = sharded / name, finish_map_change(sharded)
    if is_missing:
        path.unlink()
    else:
        flip(path, path.read_bytes().index(before.store.encode()))

    assert repair(sharded) == f"damaged: {name}, which is written again"
    assert finish_map_change(sharded) == before


@pytest.mark.slow
def test_misplaced_folders_are_refused(sharded):
    assert "is the folder of one shard" in refusal(sharded / "shard-1")
    shutil.rmtree(sharded / "shard-1")
    assert "start-empty" in refusal(sharded)
    shutil.copytree(sharded / "shard-0", sharded / "shard-1")
    assert "has the data of shard 0" in refusal(sharded)
    (sharded / "shard-1/identity.json").unlink()
    assert "keys of other shards" in refusal(sharded)


@pytest.mark.slow
def test_substitute_keys_stay_in_their_shard(sharded):
    with opened(sharded / "shard-1"):
        pass
    layout, other = Layout(sharded / "shard-1"), data_of(sharded / "shard-0")
    layout.zero(*layout.free, *layout.pages["values"])

    assert "shard-1: rebuilt: " in repair(sharded)

    shard = sorted(read_shards(sharded))[1]
    with opened(sharded / "shard-1") as keyspace:
        slots = [key_slot(0, key) for key in keyspace.databases[0]]
    assert shard.first_slot <= min(slots) <= max(slots) <= shard.last_slot
    assert data_of(sharded / "shard-0") == other
