"""Payloads fill their pages in LMDB, and come back whole from their slices."""

from __future__ import annotations

import sys
from pathlib import Path
from random import Random

import lmdb
import pytest

from felixresp.config import Settings
from felixresp.engine.streams.nodes import Node
from felixresp.engine.streams.trimming import lose
from felixresp.storage.base import Unreadable
from felixresp.storage.formats import records
from felixresp.storage.formats.records import node_key
from felixresp.storage.local import lmdb_chunks
from felixresp.storage.local.lmdb_file import CheckpointFile
from tests.commands.test_hot_path import interpreted_calls
from tests.storage.harness import JournalHarness
from tests.support.sweeps import long_after

PAGE = 4096
KEY = b"k" * 24


def used_bytes(database: CheckpointFile) -> int:
    """Of the pages that hold records."""
    with database._env.begin() as txn:
        parts = [txn.stat(db) for db in database._dbs.values()]
    kinds = ("branch_pages", "leaf_pages", "overflow_pages")
    return PAGE * sum(part[kind] for part in parts for kind in kinds)


def entries(database: CheckpointFile, name: str) -> int:
    with database._env.begin() as txn:
        return int(txn.stat(database._dbs[name])["entries"])


def fill(harness: JournalHarness, sizes: list[int], key: bytes = b"jobs") -> None:
    """One entry of each size, of random content."""
    random, stream = Random(1), harness.stream(key)
    for size in sizes:
        stream.append(stream.next_id(1), [b"data", random.randbytes(size)])


def cold(harness: JournalHarness, key: bytes = b"jobs") -> list[Node]:
    """The stream's stored nodes, of which none is in memory."""
    harness.keyspace.ledger.cache.shrink(0)
    return [node for node in harness.stream(key).nodes if not node.resident]


# --- the room it takes


@pytest.mark.parametrize(
    "size", [500, 800, 1000, 1200, 1365, 1500, 2000, 2050, 2300, 2620, 2950, 3120, 4000]
)
@pytest.mark.parametrize("streams", long_after(1, [1, 50]))
@pytest.mark.slow
def test_entries_take_little_more_than_their_size(
    streams: int, size: int, tmp_path: Path
) -> None:
    harness = JournalHarness(tmp_path, Settings(checkpoint_bytes=2**30))
    harness.open()
    empty_bytes = used_bytes(harness.store._database)
    count = 1_500_000 // streams // size
    for _ in range(2):  # The second time among records that are there.
        for number in range(streams):
            fill(harness, [size] * count, b"%d" % number)
        harness.checkpoint()

    taken = used_bytes(harness.store._database) - empty_bytes

    # What is open takes whole pages: of each stream this is one node at most.
    assert taken - streams * 2 * PAGE <= 1.4 * (2 * streams * count * size)
    harness.store.close()


@pytest.mark.slow
def test_what_is_trimmed_gives_its_slices_back(tmp_path: Path) -> None:
    harness = JournalHarness(tmp_path, Settings(checkpoint_bytes=2**30))
    harness.open()
    fill(harness, [2100] * 300)
    fill(harness, [1000] * 300, b"dropped")
    harness.checkpoint()
    database = harness.store._database
    assert entries(database, "slices") > 600

    harness.trim(10)
    harness.keyspace.drop(harness.stream(b"dropped"))
    harness.checkpoint()

    assert entries(database, "slices") == 3 * 9  # The last node is open, and whole.
    assert used_bytes(database) <= 40 * PAGE
    harness.store.close()


@pytest.mark.slow
def test_scattered_slices_are_deleted_as_space_allows(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    harness = JournalHarness(tmp_path, Settings(checkpoint_bytes=2**30))
    harness.open()
    for _ in range(300):
        fill(harness, [2100])
        fill(harness, [2100], b"kept")
        harness.commit()
        assert harness.store.checkpoint(wait=True)
    monkeypatch.setattr(harness.store._disk, "free_bytes", lambda _: 0)
    harness.store.recheck_space()
    size_bytes = harness.store.image.size_bytes

    harness.trim(0)
    harness.commit()
    assert harness.store.checkpoint(wait=True)

    assert harness.store.image.size_bytes < 1.1 * size_bytes
    before = harness.describe()
    monkeypatch.undo()
    harness.crash()
    assert entries(harness.store.image, "slices") == 3 * 299
    assert harness.describe() == before
    harness.store.close()


def test_a_node_that_takes_entries_again_leaves_no_slices_behind(
    harness: JournalHarness,
) -> None:
    fill(harness, [2100] * 30)
    harness.checkpoint()
    stream, database = harness.stream(), harness.store._database
    for _ in range(3):
        harness.delete(*[id_ for node in stream.nodes[-2:] for id_ in node.ids or []])
        opened = stream.nodes[-1]
        assert opened.ids is None
        harness.append(1)  # It is open now, and sealed again by the next checkpoint.
        assert opened.ids is not None
        harness.append(20, size=2100)
        harness.checkpoint()

        assert opened.ids is None
        with database._env.begin() as txn:
            payloads = list(txn.cursor(database._dbs["payloads"]))
            stored = list(txn.cursor(database._dbs["slices"]).iternext(values=False))
        named = [key for payload in payloads for key in lmdb_chunks.keys_of(*payload)]
        assert sorted(named) == stored


def test_a_new_payload_is_written_without_looking_for_an_old_one(
    harness: JournalHarness,
) -> None:
    """LMDB is called for the node, its payload and its slices, and no more."""
    harness.checkpoint()
    fill(harness, [2100] * 300)
    nodes = len(harness.stream().nodes)
    calls = 0

    def count(_frame: object, event: str, called: object) -> None:
        nonlocal calls
        owner = getattr(called, "__self__", None)
        calls += event == "c_call" and isinstance(
            owner, (lmdb.Cursor, lmdb.Transaction)
        )

    sys.setprofile(count)
    try:
        assert harness.store._checkpointer.save()
    finally:
        sys.setprofile(None)

    assert nodes == 300
    assert 3 * (nodes - 1) <= calls < 3.5 * nodes


# --- where it is cut


@pytest.mark.parametrize("page", [4096, 16384, 65536])
def test_a_payload_is_whole_again_wherever_it_is_cut(page: int) -> None:
    splitter = lmdb_chunks.Splitter(page, 7)
    edges = [page // 2 - 42, page - 16, 2 * page - 16, 2 * page - 30]
    sizes = {size + more for size in edges for more in range(-15, 16)}
    sizes |= set(range(1, 3 * page, page // 50))
    stored: dict[bytes, bytes] = {}
    for size in sorted(sizes):
        payload = b"\x06" + Random(size).randbytes(size - 1)

        first, parts = splitter.split(KEY, payload)

        assert not stored.keys() & dict(parts).keys()
        stored |= parts
        assert list(lmdb_chunks.keys_of(KEY, first)) == [number for number, _ in parts]
        assert lmdb_chunks.join(first, stored.__getitem__) == payload
        if parts and len(first) > 20:  # It fills its pages.
            assert (len(first) + 16) % page == 0


# --- old records, and damage


def test_records_of_the_version_before_stand_beside_new_ones(
    harness: JournalHarness,
) -> None:
    """A payload was one value then, and is it until it changes."""
    fill(harness, [2100] * 20)
    harness.checkpoint()
    stream, database = harness.stream(), harness.store._database
    nodes = cold(harness)
    harness.store.read(stream, nodes)
    for node in nodes[::2]:
        assert node.index is not None
        assert node.payload is not None
        key = node_key(stream.number, node.first)
        data = records.encode_payload(node.index, node.payload)
        with database._env.begin(write=True) as txn:
            old = records.seal(key, b"\x05" + data[1:])
            txn.put(key, old, db=database._dbs["payloads"])
    before = harness.describe()

    harness.stop()
    assert harness.describe() == before
    harness.delete(harness.stream().first_id())
    fill(harness, [2100] * 5)
    harness.commit()
    before = harness.describe()

    harness.stop()
    assert harness.describe() == before


@pytest.mark.parametrize("table", ["payloads", "slices"])
def test_damage_of_either_part_is_found_and_stays_where_it_is(
    table: str, harness: JournalHarness
) -> None:
    fill(harness, [2100] * 30)
    harness.checkpoint()
    stream, database = harness.stream(), harness.store._database
    nodes = cold(harness)
    damaged = nodes[3]
    key = node_key(stream.number, damaged.first)
    db = database._dbs[table]
    with database._env.begin(write=True) as txn:
        first = txn.get(key, db=database._dbs["payloads"])
        assert first is not None
        at = key if table == "payloads" else lmdb_chunks.keys_of(key, first)[1]
        data = txn.get(at, db=db)
        assert data is not None
        txn.put(at, data[:5] + bytes((data[5] ^ 1,)) + data[6:], db=db)

    with pytest.raises(Unreadable, match=f"{key.hex()} is damaged") as found:
        harness.store.read(stream, nodes)
    assert found.value.node is damaged
    lose(stream, damaged)
    harness.checkpoint()

    harness.store.read(stream, cold(harness))


# --- the cost of reading large entries, which have one node each


def test_loading_more_nodes_enters_no_more_interpreted_functions(
    harness: JournalHarness,
) -> None:
    fill(harness, [2100] * 30)
    harness.checkpoint()
    stream, nodes = harness.stream(), cold(harness)

    with interpreted_calls() as for_one:
        harness.store.read(stream, nodes[:1])
    with interpreted_calls() as for_many:
        harness.store.read(stream, nodes[1:])

    assert len(nodes) > 20
    assert for_many == for_one


def test_a_missing_slice_makes_its_node_unreadable(harness: JournalHarness) -> None:
    fill(harness, [2100] * 5)
    harness.checkpoint()
    stream, database, nodes = harness.stream(), harness.store._database, cold(harness)
    key = node_key(stream.number, nodes[2].first)
    with database._env.begin(write=True) as txn:
        head = txn.get(key, db=database._dbs["payloads"])
        txn.delete(lmdb_chunks.keys_of(key, head)[1], db=database._dbs["slices"])

    with pytest.raises(Unreadable) as found:
        harness.store.read(stream, nodes)

    assert found.value.node is nodes[2]
