"""A shard's folder says what it is: a mismatch is refused, and loses no key."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import signal
from contextlib import closing, suppress

import pytest
from redis.exceptions import RedisError

from felixresp.cli import main
from felixresp.config import Settings
from felixresp.storage.base import StoreError
from felixresp.storage.local.shards import shard_file
from felixresp.storage.local.shards.shard_contents import opened as keyspace_in
from felixresp.storage.local.shards.shard_file import read_shards
from felixresp.storage.local.shards.shard_identity import read_identity
from felixresp.storage.stores import choose_store, open_map
from tests.shards.grow.test_directory import Killed, grow, opened, shards_of
from tests.shards.nodes import Node, key_in, swap
from tests.support.server_process import DidNotStart
from tests.support.waiting import until
from tests.support.wire import Wire

KEYS = [key_in(shard, 4).encode() for shard in range(4)]


def start(directory, count=2):
    """What the supervisor does first."""
    with closing(open_map(Settings(dir=str(directory)))) as stored:
        asyncio.run(stored.create(count))


def grown(directory, count=2, keys=KEYS):
    with closing(opened(directory)) as harness:
        for key in keys:
            harness.keyspace.set_string(0, key, b"v")
        harness.commit()
    assert grow(directory, count) == 0
    return directory


def keys_in(directory):
    """As the shards would serve them."""
    return sorted(
        key for harness in shards_of(directory) for key in harness.keyspace.keys(0)
    )


def forget_identities(directory):
    """Leave the directory as release 0.3.0 does."""
    for path in directory.glob("shard-*/identity.json"):
        path.unlink()
    rows = [shard[:3] for shard in read_shards(directory)]
    (directory / "shards.json").write_text(json.dumps({"format": 1, "shards": rows}))
    return directory


def empty(folder):
    shutil.rmtree(folder)
    (folder / "lost+found").mkdir(parents=True)


def replace(path, source):
    path.rename(path.parent.with_name("replaced"))
    source.rename(path)


@pytest.fixture
def data(tmp_path):
    return grown(tmp_path / "data")


def of_another_store(name):
    return lambda data: replace(data / name, grown(data.with_name("other")) / name)


def from_before_a_split(name):
    def mistake(data):
        old = shutil.copytree(data, data.with_name("old"))
        assert grow(data, 4) == 0
        replace(data / name, old / name)

    return mistake


def without_data(data):
    for path in (data / "shard-1").iterdir():
        if path.name != "identity.json":
            shutil.rmtree(path) if path.is_dir() else path.unlink()


MISTAKES = {
    "shard-0 has the data of shard 1": lambda d: swap(d / "shard-0", d / "shard-1"),
    "shard-1 belongs to another store": of_another_store("shard-1"),
    "shard-0 belongs to another store": of_another_store("shards.json"),
    "shard-1 has no data; mount": lambda d: empty(d / "shard-1"),
    "shard-1 has no data": without_data,
    "shard-1 is missing": lambda d: shutil.rmtree(d / "shard-1"),
    "shard-1 is from before a split": from_before_a_split("shard-1"),
    "shard-1 has no identity.json": lambda d: (d / "shard-1/identity.json").unlink(),
    "cannot read .*identity": lambda d: (d / "shard-1/identity.json").write_text("["),
    "not in the map|json is from before a split": from_before_a_split("shards.json"),
    "shards.json is missing": lambda d: (d / "shards.json").unlink(),
}


@pytest.mark.parametrize("refusal", MISTAKES)
def test_a_mismatch_is_refused_by_all_who_open_the_store(data, capsys, refusal):
    def start_each_shard():
        for shard in read_shards(data):
            choose_store(Settings(dir=str(data)), shard)

    MISTAKES[refusal](data)

    for opens in (lambda: start(data), lambda: start(data, 1), start_each_shard):
        with pytest.raises(StoreError, match=refusal):
            opens()
    assert grow(data, 8) == 1
    assert main(["move", str(data), str(data.with_name("new"))]) == 1
    assert capsys.readouterr().err.count(str(data)) >= 2


def test_a_directory_that_has_lost_its_map_and_its_volumes_is_no_new_one(data):
    (data / "shards.json").unlink()
    for id_ in (0, 1):
        empty(data / f"shard-{id_}")

    with pytest.raises(StoreError, match=r"shards\.json is missing"):
        start(data)


@pytest.mark.parametrize("is_old", [False, True])
def test_a_shards_folder_is_no_store_of_its_own(data, capsys, is_old):
    folder = data / "shard-1"
    if is_old:
        forget_identities(data)
    else:
        folder = folder.rename(data.with_name("volume"))

    with pytest.raises(StoreError, match="is the folder of one shard"):
        choose_store(Settings(dir=str(folder)))
    with pytest.raises(StoreError, match="is the folder of one shard"):
        start(folder)
    assert grow(folder, 2) == 1
    assert main(["move", str(folder), str(data.with_name("new"))]) == 1
    assert capsys.readouterr().err.count("is the folder of one shard") == 2


@pytest.mark.parametrize("is_old", [False, True])
def test_an_operator_can_give_up_the_keys_of_a_lost_folder(data, is_old):
    kept = [key for key in keys_in(data) if key in (KEYS[0], KEYS[2])]
    if is_old:
        forget_identities(data)
    empty(data / "shard-1")
    (data / "shard-1/start-empty").touch()

    start(data)

    assert keys_in(data) == kept
    assert not (data / "shard-1/start-empty").exists()


@pytest.mark.parametrize("step", ["write_identity", "opened"])
def test_an_empty_start_that_is_killed_can_be_repeated(data, monkeypatch, step):
    def die(*_):
        raise Killed

    kept = [key for key in keys_in(data) if key in (KEYS[0], KEYS[2])]
    empty(data / "shard-1")
    (data / "shard-1/start-empty").touch()
    with monkeypatch.context() as patch:
        patch.setattr(shard_file, step, die)
        with pytest.raises(Killed):
            start(data)

    start(data)

    assert keys_in(data) == kept
    assert not (data / "shard-1/start-empty").exists()


def test_new_volumes_may_be_mounted_beforehand(tmp_path):
    for id_ in range(4):
        (tmp_path / f"shard-{id_}/lost+found").mkdir(parents=True)

    start(tmp_path, 2)

    assert grow(tmp_path, 4) == 0


@pytest.mark.slow
@pytest.mark.parametrize("writes", range(5))
@pytest.mark.parametrize("change", ["create", "adopt", "split"])
def test_a_change_that_is_killed_is_finished_later(
    tmp_path, monkeypatch, change, writes
):
    def write_then_die(path, text, write=shard_file.write_durably):
        write(path, text)
        if next(left, None) is None:
            raise Killed

    left, keys = iter(range(writes)), [] if change == "create" else KEYS
    if keys:
        grown(tmp_path)
    if change == "adopt":
        forget_identities(tmp_path)
    for module in ("shard_file", "shard_identity"):
        name = f"felixresp.storage.local.shards.{module}.write_durably"
        monkeypatch.setattr(name, write_then_die)
    with suppress(Killed):
        grow(tmp_path, 4) if change == "split" else start(tmp_path)
    monkeypatch.undo()

    start(tmp_path)

    assert keys_in(tmp_path) == sorted(keys)
    empty(tmp_path / "shard-1")
    with pytest.raises(StoreError, match="shard-1 has no data"):
        start(tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("is_pruned", [False, True])
@pytest.mark.parametrize("keys", [KEYS, KEYS[:1], KEYS[3:]], ids=["all", "0", "3"])
def test_old_folders_get_an_identity_only_in_their_places(tmp_path, keys, is_pruned):
    assert grow(grown(tmp_path, 2, keys), 4) == 0
    if is_pruned:
        keys_in(tmp_path)
    forget_identities(tmp_path)
    swap(tmp_path / "shard-0", tmp_path / "shard-3")

    with pytest.raises(StoreError, match=r"shard-\d has keys of shard"):
        start(tmp_path)

    assert not list(tmp_path.glob("*/identity.json"))
    swap(tmp_path / "shard-0", tmp_path / "shard-3")
    start(tmp_path)
    assert read_identity(tmp_path / "shard-3")[1:4] == (3, 12288, 16383)
    assert keys_in(tmp_path) == sorted(keys)


@pytest.mark.parametrize(
    ("mistake", "refusal"),
    [
        (lambda data: empty(data / "shard-1"), "shard-1 has no data"),
        (of_another_store("shard-1"), "shard-1 belongs to another store"),
    ],
)
def test_a_wrong_folder_among_old_ones_is_refused(data, mistake, refusal):
    mistake(forget_identities(data))

    with pytest.raises(StoreError, match=refusal):
        start(data)

    assert read_identity(data / "shard-0") is None


@pytest.mark.slow
@pytest.mark.parametrize("is_adopting", [False, True])
def test_folders_may_have_been_split_by_the_earlier_release(data, is_adopting):
    kept = {path: path.read_bytes() for path in data.glob("*/identity.json")}
    assert grow(data, 4) == 0
    adopting = shard_file.read_map(data)._replace(pending=shard_file.ADOPT)
    forget_identities(data)
    for path, identity in kept.items():
        path.write_bytes(identity)
    if is_adopting:
        shard_file.write_map(data, adopting)

    start(data)

    assert keys_in(data) == sorted(KEYS)


def test_looking_into_a_folder_leaves_a_crash_a_crash(tmp_path):
    with closing(opened(tmp_path)) as harness:
        harness.store.discard()
        with keyspace_in(tmp_path):
            pass

        assert not harness.open().clean


def answers(node, key):
    with suppress(RedisError), Wire(node.port) as wire:
        return wire.call("GET", key)
    return None


@pytest.mark.slow
def test_a_node_drops_keys_only_after_a_split_and_outlives_a_shards_fault(data):
    assert grow(data, 4) == 0
    with Node(data, 4) as node:
        assert "shard 1: dropped 1 keys that a split has given" in node.log

        volume = (data / "shard-1").rename(data.with_name("volume"))
        (data / "shard-1").mkdir()
        os.kill(node.children()["shard 1"], signal.SIGKILL)
        until(lambda: f"shard 1: {data}/shard-1 has no data" in node.log)
        assert answers(node, KEYS[0]) == b"v"
        volume.rename(data / "shard-1")
        until(lambda: answers(node, KEYS[1]))
        assert node.stop() == 0

        def swap_data():  # Each identity stays where it is.
            swap(data / "shard-0", data / "shard-1")
            swap(data / "shard-0/identity.json", data / "shard-1/identity.json")

        swap_data()
        with pytest.raises(DidNotStart, match="which no split has left there"):
            node.start()
        swap_data()

        database = data / "shard-2/lmdb/data.mdb"
        whole = database.read_bytes()
        database.write_bytes(b"damaged" * 5000)
        node.start()
        assert [answers(node, KEYS[id_]) for id_ in (0, 1, 3)] == [b"v"] * 3
        database.write_bytes(whole)
        until(lambda: answers(node, KEYS[2]))


def test_the_only_shard_does_not_restart_on_an_empty_directory(tmp_path):
    with Node(tmp_path / "data", 1, routers=0) as node:
        (tmp_path / "data").rename(tmp_path / "volume")

        os.kill(node.children()["shard 0"], signal.SIGKILL)

        until(lambda: "has no data any more" in node.log)
