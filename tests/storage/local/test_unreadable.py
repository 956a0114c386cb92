"""A database that is damaged, and files of other programs: said, not crashed."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import lmdb
import pytest

from felixresp.storage.base import Corrupt
from felixresp.storage.local.lmdb_file import database_path
from tests.storage.harness import JournalHarness, small
from tests.storage.local.test_journal import commit, overwrite, reopened

OPEN = """
import sys
from pathlib import Path
from felixresp.storage.base import StoreError
from tests.storage.harness import JournalHarness, small
harness = JournalHarness(Path(sys.argv[1]), small())
try:
    harness.open()
except StoreError as refusal:
    sys.exit(str(refusal))
harness.store.close()
"""


def start(harness: JournalHarness) -> str:
    """What a process of its own says, which the system may end."""
    command = [sys.executable, "-c", OPEN, str(harness.directory.parent)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode in (0, 1), done
    return done.stderr.strip()


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("lost_bytes", [1, 512, 4096, 5000, 20_000])
def test_a_database_that_is_cut_off_is_refused(
    lost_bytes: int, harness: JournalHarness, tmp_path: Path
) -> None:
    commit(harness, 300)
    harness.store.close()
    copy = reopened(harness, tmp_path / "copy")
    database = database_path(copy.directory)
    whole_bytes = database.stat().st_size
    os.truncate(database, whole_bytes - lost_bytes)

    assert start(copy) == (
        f"{database} is cut off: it has {whole_bytes - lost_bytes} bytes of"
        f" {whole_bytes}: restore a backup; or keep all that is readable with"
        f" `felixresp repair {copy.directory}`"
    )


@pytest.mark.slow
def test_a_database_without_its_first_pages_is_refused(
    harness: JournalHarness, tmp_path: Path
) -> None:
    commit(harness, 3)
    for size in (1, 4096, 8191, 8192):
        copy = reopened(harness, tmp_path / "copy")
        database = database_path(copy.directory)
        os.truncate(database, size)

        said = start(copy)

        assert said.startswith(f"{database} is ")
        assert "restore a backup" in said


@pytest.mark.slow(everywhere=True)
def test_a_database_may_end_in_free_pages_that_were_not_written(
    harness: JournalHarness, tmp_path: Path
) -> None:
    """As a release leaves it that does not fill it up."""
    commit(harness, 3)
    harness.store.close()
    copy = reopened(harness, tmp_path / "copy")
    database = database_path(copy.directory)
    pages = database.stat().st_size // 4096
    with lmdb.open(str(database.parent), map_size=2**30, max_dbs=20) as env:
        values = env.open_db(b"values")
        while (env.info()["last_pgno"] + 1) * 4096 <= database.stat().st_size:
            with env.begin(write=True) as txn:
                for number in range(pages := pages + 7):
                    txn.put(b"%09d" % number, bytes(900), db=values)
                for number in range(pages):
                    txn.delete(b"%09d" % number, db=values)

    copy.open()

    assert copy.stream().length == 3
    copy.store.close()


@pytest.mark.parametrize("named", [True, False])
def test_another_programs_database_is_refused_and_left_as_it_is(
    named: bool, tmp_path: Path
) -> None:
    harness = JournalHarness(tmp_path, small())
    database = database_path(harness.directory)
    database.parent.mkdir(parents=True)
    with lmdb.open(str(database.parent), max_dbs=1) as env:
        other = env.open_db(b"theirs") if named else None
        with env.begin(write=True) as txn:
            txn.put(b"state", b"of the art", db=other)
    before = database.read_bytes()

    with pytest.raises(Corrupt, match=r"data.mdb is .*another program's.*--dir"):
        harness.open()

    assert database.read_bytes() == before


def test_a_file_that_is_no_database_is_refused(
    harness: JournalHarness, tmp_path: Path
) -> None:
    copy = reopened(harness, tmp_path / "copy")
    overwrite(database_path(copy.directory), 0, b"something else" * 1000)

    with pytest.raises(Corrupt, match=r"data.mdb is damaged or another program's"):
        copy.open()


@pytest.mark.parametrize("name", ["dump.rdb", "appendonlydir", "appendonly.aof"])
def test_files_of_redis_are_told(name: str, tmp_path: Path) -> None:
    harness = JournalHarness(tmp_path, small())
    harness.directory.mkdir()
    (harness.directory / name).write_bytes(b"REDIS0010")

    harness.open()

    line = harness.keyspace.ledger.notices[-1]
    assert f"{harness.directory} has files of a Redis server ({name})" in line
    harness.store.close()


def test_where_address_space_is_short_the_database_gets_less(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No system gives a process as much as this."""
    monkeypatch.setattr("felixresp.storage.local.lmdb_file._MAP_BYTES", 2**60)
    harness = JournalHarness(tmp_path, small())

    harness.open()

    assert "ulimit -v" in harness.keyspace.ledger.notices[-1]
    commit(harness, 3)
    assert harness.stop().entries == 3
    harness.store.close()
