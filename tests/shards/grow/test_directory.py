"""Directories with shards: growing one, and filling one from a backup."""

from __future__ import annotations

import asyncio
import json
from contextlib import closing

import pytest

from felixresp.cli import main
from felixresp.cli.offline_store import settings_for
from felixresp.clock import SystemClock
from felixresp.engine.collections.list_value import ListValue
from felixresp.engine.unconfirmed_pops import record_pop
from felixresp.server.pruning import Pruning
from felixresp.shard_map import OwnShard, ShardMap
from felixresp.storage.base import StoreError
from felixresp.storage.checkpoint.backup_file import write_chunks
from felixresp.storage.checkpoint.backup_folder import INDEX, encode_index, new_files
from felixresp.storage.local.shards.shard_file import read_shards, shard_directory
from felixresp.storage.local.store import JournalStore
from felixresp.storage.stores import choose_store, open_map
from tests.shards.grow.data import TAGS
from tests.shards.nodes import swap
from tests.storage.harness import StoreHarness, small
from tests.support.postgresql import ALONE, query

pytestmark = pytest.mark.slow(everywhere=True)


class Killed(BaseException):
    pass


def opened(folder):
    harness = StoreHarness(small())
    harness.store = JournalStore(folder, harness.settings)
    harness.open()
    return harness


def filled(directory):
    with closing(opened(directory)) as harness:
        harness.everything()
        for tag in TAGS:
            harness.append(4, tag.encode())
        harness.commit()
        return harness.describe()["keys"]


def shards_of(directory, *, resume=False):
    """Each shard's harness, as a server opens it."""
    shards = read_shards(directory)
    for row in shards:
        shard = OwnShard(row.id, "", ShardMap(shards))
        shard.take_slots(row.first_slot, row.last_slot)
        with closing(opened(shard_directory(directory, row.id))) as harness:
            if resume:
                harness.resume()
            Pruning(harness.keyspace, shard, SystemClock()).run(None)
            harness.commit()
            yield harness


def keys_of_all(directory):
    return sorted(
        (
            item
            for harness in shards_of(directory)
            for item in harness.describe()["keys"].items()
        ),
        key=lambda item: item[0],
    )


def grow(directory, count):
    return main(["shards", "grow", str(directory), str(count)])


@pytest.mark.parametrize(
    ("first", "step"),
    [
        (1, "_filtered"),
        (1, "write_map"),
        (1, "write_barrier"),
        (2, "write_map"),
        (2, "write_identity"),
        (2, "_clean_up"),
    ],
)
def test_grow_dies_before_a_step(tmp_path, monkeypatch, first, step):
    def die(*_):
        raise Killed

    before = sorted(filled(tmp_path).items(), key=lambda item: item[0])
    assert grow(tmp_path, first) == 0
    monkeypatch.setattr(f"felixresp.shards.grow.directory.{step}", die)
    with pytest.raises(Killed):
        grow(tmp_path, 4)
    monkeypatch.undo()
    assert keys_of_all(tmp_path) == before

    assert grow(tmp_path, 4) == 0

    assert keys_of_all(tmp_path) == before
    names = sorted(path.name for path in tmp_path.iterdir())
    assert names == ["lmdb", "lock", *(f"shard-{k}" for k in range(4)), "shards.json"]
    assert (tmp_path / "lmdb").is_file()
    assert not list(tmp_path.glob("*/unfinished"))


def test_an_unconfirmed_pop_returns_to_one_shard(tmp_path):
    with closing(opened(tmp_path)) as harness:
        keys = harness.keyspace
        for db, key in [(0, TAGS[0].encode()), (0, TAGS[1].encode()), (1, b"whole")]:
            popped = ListValue(keys.ledger, keys.ledger.number(), db, key)
            keys.add(popped)
            keys.edit(popped, 2, [b"job"], b"")
            record_pop(popped, 1, [b"job"], b"")
            keys.edit(popped, 3, [], b"")
        harness.commit()
        assert not any(keys.databases)

    assert grow(tmp_path, 2) == 0

    found = [
        {at: value["elements"] for at, value in harness.describe()["keys"].items()}
        for harness in shards_of(tmp_path, resume=True)
    ]
    assert found == [
        {(0, TAGS[0].encode()): [b"job"]},
        {(0, TAGS[1].encode()): [b"job"], (1, b"whole"): [b"job"]},
    ]


def test_a_shard_does_not_start_with_the_map_from_before_a_split(tmp_path):
    """Between two starts of the only shard, its supervisor does not hold the lock."""
    filled(tmp_path)
    (only,) = read_shards(tmp_path)
    grow(tmp_path, 2)

    with pytest.raises(StoreError, match="has grown"):
        choose_store(settings_for(str(tmp_path), ""), only)


def test_a_folder_that_the_map_has_lost_is_not_replaced(tmp_path, capsys):
    filled(tmp_path)
    grow(tmp_path, 2)
    old_map = (tmp_path / "shards.json").read_bytes()
    grow(tmp_path, 4)
    (tmp_path / "shards.json").write_bytes(old_map)

    assert grow(tmp_path, 4) == 1

    assert "shard-2 has data that is not in the map" in capsys.readouterr().err


@pytest.fixture
def backup(tmp_path):
    """Of two shards."""
    source, folder = tmp_path / "source", tmp_path / "backup"
    filled(source)
    grow(source, 2)
    folder.mkdir()
    files = new_files(folder, 2)
    for harness, file in zip(shards_of(source), files, strict=True):
        assert harness.store.checkpoint(wait=True)
        with harness.store.image.reader() as records:
            file.write_bytes(b"".join(write_chunks(records)))
    (folder / INDEX).write_bytes(encode_index(files))
    return folder


def test_restore_refuses_what_would_lose_keys(tmp_path, backup, capsys):
    def refusal(source, target):
        assert main(["restore", str(source), str(tmp_path / target)]) == 1
        return capsys.readouterr().err

    filled(tmp_path / "single")
    assert "has data already" in refusal(backup, "source")
    assert "another number of shards" in refusal(backup, "single")
    assert "has several shards" in refusal(backup / "shard-0.1.backup", "source")
    assert "is no backup" in refusal(tmp_path / "source", "new")
    index = json.loads((backup / INDEX).read_bytes())
    (backup / "shard-1.1.backup").unlink()
    assert "cannot read" in refusal(backup, "new")
    index["shards"].pop()
    (backup / INDEX).write_text(json.dumps(index))
    assert "is damaged" in refusal(backup, "new")
    assert not (tmp_path / "new").exists()


def test_restore_refuses_files_under_each_others_names(tmp_path, backup, capsys):
    swap(backup / "shard-0.1.backup", backup / "shard-1.1.backup")

    assert main(["restore", str(backup), str(tmp_path / "new")]) == 1

    assert "the file of shard 0" in capsys.readouterr().err


@pytest.mark.slow
def test_a_refused_restore_gives_a_database_no_map(backup, database, capsys):
    allow = f"--store-allow={ALONE[0]}"
    assert main(["restore", str(backup / "shard-0.1.backup"), database, allow]) == 0

    assert main(["restore", str(backup), database, allow]) == 1

    assert "has data already" in capsys.readouterr().err
    assert query(database, "select to_regclass('felixresp.shard')") == [(None,)]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["directory", "database"])
def test_a_restore_that_died_leaves_a_store_that_is_refused(
    tmp_path, backup, monkeypatch, request, kind
):
    def die(*_):
        raise Killed

    target = request.getfixturevalue(kind) if kind == "database" else tmp_path / "new"
    monkeypatch.setattr("felixresp.cli.shards.transfer.fill", die)
    with pytest.raises(Killed):
        main(["restore", str(backup), str(target), f"--store-allow={ALONE[0]}"])

    async def start_node():
        with closing(open_map(settings_for(str(target), ALONE[0]))) as stored:
            await stored.create(2)

    with pytest.raises(StoreError, match="has not finished"):
        asyncio.run(start_node())
