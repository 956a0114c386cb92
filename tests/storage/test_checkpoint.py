"""Checkpoints: what is in one, what it costs nobody, and what when it fails."""

from __future__ import annotations

import os
from contextlib import suppress
from fcntl import F_GETFL, fcntl
from functools import partial
from operator import sub
from pathlib import Path
from threading import Event
from time import sleep
from typing import Any

import lmdb
import pytest

from felixresp.engine.groups.references import thin, trim_unneeded
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.nodes import Slice
from felixresp.engine.streams.stream import Stream
from felixresp.engine.streams.trimming import Trim
from felixresp.storage.base import Corrupt, StoreError, Unreadable
from felixresp.storage.formats.records import RECORD_VERSION, seal
from felixresp.storage.local.lmdb_file import CheckpointFile, database_path
from tests.storage.harness import JournalHarness, small
from tests.support.waiting import Deadline, until

LATER_MS = 40_000  # more than checkpoint-seconds


def begin(harness: JournalHarness) -> None:
    """A cut is made, and not read yet."""
    harness.commit()
    harness.tick()
    harness.tick(LATER_MS)


def end(harness: JournalHarness) -> None:
    before = harness.store.statistics.checkpoints
    deadline = Deadline()
    while harness.store.statistics.checkpoints == before:
        deadline.check()
        harness.tick()
        sleep(0.0005)


def records(harness: JournalHarness) -> dict[str, int]:
    """How many records each part of a stopped store's database has."""
    names = ("values", "nodes", "payloads", "groups", "pending", "garbage")
    with (
        lmdb.open(str(harness.directory / "lmdb"), max_dbs=16) as env,
        env.begin() as txn,
    ):
        return {
            name: txn.stat(env.open_db(name.encode(), txn))["entries"] for name in names
        }


# --- what is in it


def test_a_database_that_is_emptied_before_or_after_the_cut_is_so_again(
    harness: JournalHarness,
) -> None:
    def fill(db: int, value: bytes) -> None:
        for number in range(1000):
            harness.keyspace.set_string(db, b"%d" % number, value)
        stream = harness.keyspace.stream(db, b"stream")
        stream = stream or harness.keyspace.create_stream(db, b"stream")
        stream.append(stream.next_id(1), [b"f", value])

    for db in (0, 1):
        fill(db, b"old")
    harness.checkpoint()
    fill(0, b"older")
    harness.keyspace.flush(0)
    fill(0, b"new")
    begin(harness)
    at_cut = harness.describe()
    harness.keyspace.flush(None)
    end(harness)

    harness.crash()
    assert harness.describe() == at_cut

    harness.keyspace.flush(1)
    harness.commit()
    left = harness.describe()
    assert {db for db, _ in left["keys"]} == {0}
    harness.crash()
    assert harness.describe() == left
    harness.stop()
    assert harness.describe() == left


@pytest.mark.slow
def test_the_end_of_many_values_is_noted_some_at_a_time(
    harness: JournalHarness,
) -> None:
    for number in range(10_000):
        harness.keyspace.set_string(0, b"%d" % number, b"")
    harness.checkpoint()
    harness.keyspace.flush(0)
    begin(harness)
    checkpoint = harness.store._checkpointer._checkpoint
    assert checkpoint is not None

    left = [len(checkpoint._dropped_values)]
    while checkpoint._dropped_values:
        harness.tick()
        left.append(len(checkpoint._dropped_values))

    assert max(map(sub, left, left[1:], strict=False)) <= 4000


def test_a_checkpoint_holds_the_state_at_its_start(harness: JournalHarness) -> None:
    harness.everything()
    begin(harness)
    at_cut = harness.describe()
    harness.append(5)
    harness.delete(harness.stream().first_id())
    harness.ack(*harness.group().pending)
    harness.keyspace.drop(harness.stream(b"second"))

    end(harness)  # what came after the cut was never submitted

    harness.crash()
    assert harness.describe() == at_cut


def test_changes_after_the_cut_are_replayed_upon_it(harness: JournalHarness) -> None:
    harness.everything()
    begin(harness)
    harness.everything()
    before = harness.describe()

    end(harness)

    harness.crash()
    assert harness.describe() == before


def test_no_checkpoint_starts_while_changes_wait_for_their_commit(
    harness: JournalHarness,
) -> None:
    harness.append()
    harness.commit()
    harness.append()

    for _ in range(20):
        harness.store.tick(harness.now_ms, all_submitted=False)
        harness.now_ms += LATER_MS

    assert harness.store._checkpointer._checkpoint is None
    harness.commit()
    end(harness)


def test_a_checkpoint_starts_when_the_journal_has_grown(tmp_path: Path) -> None:
    harness = JournalHarness(tmp_path, small(checkpoint_bytes=4096))
    harness.open()

    for _ in range(10):  # of 512 bytes
        harness.append()
        harness.commit()

    end(harness)
    harness.store.close()


@pytest.mark.slow
def test_where_many_keys_change_a_checkpoint_comes_later(tmp_path: Path) -> None:
    """It writes them all, and should not take longer than the commands did."""
    lengths = {}
    for keys in (1, 10_000):
        harness = JournalHarness(tmp_path / str(keys), small(checkpoint_bytes=2**20))
        harness.open()
        number = 0
        while harness.store._checkpointer._checkpoint is None:
            for _ in range(100):
                harness.append(1, key=b"%d" % (number % keys))
                number += 1
            harness.commit()
        lengths[keys] = harness.store._checkpointer._snapshot_bytes
        end(harness)
        harness.store.close()

    assert 2**20 <= lengths[1] < 1.1 * 2**20
    assert 3 * 2**20 < lengths[10_000] <= 4 * 2**20


def test_a_store_with_nothing_to_do_asks_for_no_tick(harness: JournalHarness) -> None:
    harness.append()
    harness.checkpoint()

    assert harness.tick() is None


def test_a_commit_past_the_journals_limit_moves_the_checkpoint_on(
    tmp_path: Path,
) -> None:
    harness = JournalHarness(tmp_path, small(journal_max_bytes=16 * 1024))
    harness.open()

    for _ in range(300):
        harness.append()
        harness.commit()  # never a tick

    assert harness.store.statistics.checkpoints > 5
    assert harness.store.writable()
    harness.store.close()


def test_commits_go_on_while_a_checkpoint_is_late_and_in_time_are_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    limit_bytes, disk_goes_on = 16 * 1024, Event()
    harness = JournalHarness(tmp_path, small(journal_max_bytes=limit_bytes))
    harness.open()
    write = CheckpointFile.write

    def stand_still(*args: Any) -> bool:
        assert disk_goes_on.wait(30)
        return write(*args)

    monkeypatch.setattr(CheckpointFile, "write", stand_still)
    while harness.store._checkpointer.tail_bytes < 3 * limit_bytes:
        harness.append()
        harness.commit()
        harness.tick()
    assert harness.store.writable()

    harness.tick(3000)
    assert not harness.store.writable()
    assert not harness.store.exhausted()
    assert "journal-max-bytes" in harness.store.write_error()

    disk_goes_on.set()
    end(harness)
    assert harness.store.writable()
    harness.store.close()


@pytest.mark.parametrize("checkpointed", [False, True])
def test_a_node_that_a_trim_emptied_is_kept_and_takes_entries(
    harness: JournalHarness, checkpointed: bool
) -> None:
    stream = harness.stream()
    for id_ in (5, 6, 7, 8):
        stream.append(id_, [b"f", b"v"])
    harness.delete(7)
    harness.run(lambda: stream.trim_below(7))
    harness.commit()
    before = harness.describe()

    if checkpointed:
        harness.checkpoint()
    harness.crash()

    assert harness.describe() == before
    assert [node.live for node in harness.stream().nodes] == [0, 1]


@pytest.mark.parametrize("checkpointed", [False, True])
def test_ids_that_came_again_below_trimmed_ones_are_found(
    harness: JournalHarness, checkpointed: bool
) -> None:
    """The group finished 7 and 8, so XTRIM ACKED takes them; XSETID allows it."""
    for id_ in (5, 7, 8, 9):
        harness.stream().append(id_, [b"f", b"v"])
    harness.poll(4)
    harness.ack(7, 8, 9)
    take = Trim(0, 0, whole=False, limit=0)
    at: int | None = harness.run(lambda: trim_unneeded(harness.stream(), take))[1]
    while at is not None:
        at = harness.run(partial(thin, harness.stream(), take, at, 0))[1]
    harness.commit()
    if checkpointed:
        harness.checkpoint()

    harness.run(lambda: harness.stream().set_id(5, 4, 0))
    harness.run(lambda: harness.stream().append(6, [b"f", b"w"]))
    harness.commit()
    harness.copy(b"jobs", b"copy", outside=True)
    harness.commit()
    harness.crash()

    for key in (b"jobs", b"copy"):
        found = harness.run(lambda: harness.stream(key).read_after(0, 9, 999))  # noqa: B023
        assert found[0] == [5, 6]
        assert harness.run(lambda: harness.stream(key).contains(6))  # noqa: B023


# --- memory


def test_stored_nodes_leave_memory_and_come_back(harness: JournalHarness) -> None:
    harness.append(30)
    before = harness.describe()

    harness.checkpoint()

    assert harness.keyspace.ledger.cache.bytes == 0
    assert [node.resident for node in harness.stream().nodes] == [False] * 9 + [True]
    assert harness.describe() == before


def test_a_deletion_in_a_node_that_left_memory_again_is_stored(
    harness: JournalHarness,
) -> None:
    harness.append(30)
    harness.checkpoint()
    harness.delete(harness.stream().nodes[3].first)
    harness.tick()  # shrinks the cache
    harness.checkpoint()
    before = harness.describe()

    harness.crash()

    assert harness.describe() == before


@pytest.mark.parametrize("ways", [("trim",), ("drop",), ("trim", "drop")])
def test_a_reply_on_its_way_can_still_read_what_was_deleted(
    ways: tuple[str, ...], harness: JournalHarness
) -> None:
    harness.append(30)
    harness.checkpoint()
    stream = harness.stream()
    _, parts = harness.run(lambda: stream.range(0, 2**128 - 1, None, reverse=False))
    slices = [part for part in parts if isinstance(part, Slice)]
    if "trim" in ways:
        harness.trim(0)
    if "drop" in ways:
        harness.keyspace.drop(stream)

    harness.checkpoint()

    assert len(slices) == 9
    for part in slices:
        if not part.node.resident:
            harness.store.read(part.value, [part.node])
        assert part.bytes().count(b"field") == 3
        part.release()


# --- what was dropped


def test_a_large_deletion_is_spread_over_checkpoints(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("felixresp.storage.local.lmdb_writer._GARBAGE_MAX", 10)
    harness = JournalHarness(tmp_path, small(checkpoint_bytes=2**30))
    harness.open()
    harness.append(120)
    harness.poll(15)
    harness.keyspace.destroy_group(harness.group())
    harness.poll(5)
    harness.checkpoint()
    harness.keyspace.drop(harness.stream())
    harness.commit()

    harness.stop()
    harness.store.close()
    after_one = records(harness)
    harness._start()
    deadline = Deadline()
    while harness.tick(LATER_MS) is not None:
        deadline.check()
        sleep(0.0005)

    harness.store.close()
    assert after_one["payloads"] > 20
    assert set(records(harness).values()) == {0}


def test_nothing_of_a_dropped_stream_is_found_by_the_next_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("felixresp.storage.local.lmdb_writer._GARBAGE_MAX", 1)
    harness = JournalHarness(tmp_path, small())
    harness.open()
    harness.append(30)
    harness.poll(5)
    harness.checkpoint()
    harness.keyspace.drop(harness.stream())
    harness.append(2)
    harness.group()
    harness.checkpoint()

    harness.crash()

    assert harness.stream().length == 2
    assert not harness.group().pending
    harness.store.close()


# --- what when it fails


@pytest.mark.parametrize(
    "error", [OSError(28, "No space left on device"), MemoryError()]
)
def test_a_failed_checkpoint_is_tried_again_and_loses_nothing(
    error: Exception, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    harness = JournalHarness(tmp_path, small(checkpoint_bytes=2**30))
    harness.open()
    harness.append(50)
    statistics = harness.store.statistics

    def fail(_: object) -> bytes:
        raise error

    with monkeypatch.context() as patch:
        patch.setattr("felixresp.storage.formats.records.encode_node", fail)
        begin(harness)
        deadline = Deadline()
        while not (statistics.checkpoints or harness.store.write_error()):
            deadline.check()
            harness.tick()
            sleep(0.0005)
    assert not statistics.checkpoints
    harness.append(5)
    harness.commit()
    before = harness.describe()

    deadline = Deadline()
    while not harness.store.writable():
        deadline.check()
        harness.tick(1000)
        sleep(0.0005)

    harness.crash()
    assert harness.describe() == before
    harness.store.close()


def test_a_full_database_is_a_failed_checkpoint(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr("felixresp.storage.local.lmdb_file._MAP_BYTES", 256 * 1024)
        harness = JournalHarness(tmp_path, small(checkpoint_bytes=2**30))
        harness.open()
        harness.append(100, size=4000)
        begin(harness)
        deadline = Deadline()
        while harness.store.writable():
            deadline.check()
            harness.tick()
            sleep(0.0005)
        harness.append(5)
        harness.commit()
        before = harness.describe()
        harness.store.close()

    found = harness._start()

    assert not found.clean
    assert harness.describe() == before
    harness.store.close()


def test_a_crash_while_a_checkpoint_fails_replays_the_whole_tail(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    harness = JournalHarness(tmp_path, small(checkpoint_bytes=2**30))
    harness.open()
    harness.everything()
    with monkeypatch.context() as patch:
        patch.setattr("felixresp.storage.formats.records.encode_node", _no_space)
        begin(harness)
        deadline = Deadline()
        while harness.store.writable():
            deadline.check()
            harness.tick()
            sleep(0.0005)
        harness.everything()
        before = harness.describe()
        patch.undo()
        harness.crash()

    assert harness.describe() == before
    harness.store.close()


def test_a_store_whose_last_checkpoint_failed_can_be_opened_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    harness = JournalHarness(tmp_path, small(checkpoint_bytes=2**30))
    harness.open()
    harness.append(50)
    harness.commit()
    before = harness.describe()
    with monkeypatch.context() as patch:
        patch.setattr("felixresp.storage.formats.records.encode_node", _no_space)
        assert not harness.store.checkpoint(wait=True)
        assert "No space left" in harness.store.write_error()
        harness.store.close()

    harness.open()

    assert harness.store.writable()
    assert not harness.store.saving
    assert harness.describe() == before
    harness.append(5)
    harness.checkpoint()
    harness.store.close()


def test_what_a_failed_checkpoint_had_and_is_gone_needs_no_room(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("felixresp.storage.local.lmdb_file._MAP_BYTES", 2**20)
    harness = JournalHarness(tmp_path, small(checkpoint_bytes=2**30))
    harness.open()
    text = harness.keyspace.set_string(1, b"text", bytes(200_000))
    harness.append(500, size=4000)
    begin(harness)
    deadline = Deadline()
    while harness.store.writable():
        deadline.check()
        harness.tick()
        sleep(0.0005)

    harness.trim(5)
    harness.keyspace.drop(text)
    harness.commit()
    deadline = Deadline()
    while not harness.store.writable():
        deadline.check()
        harness.tick(1000)
        sleep(0.0005)

    before = harness.describe()
    found = harness.crash()
    assert harness.describe() == before
    assert found.changes_replayed == 0
    harness.store.close()


def fail_meta_pages(database: Path) -> None:
    """LMDB writes them with a descriptor of their own, which syncs each write."""
    for number in map(int, os.listdir("/proc/self/fd")):
        with suppress(OSError):
            is_database = Path(os.readlink(f"/proc/self/fd/{number}")) == database
            if is_database and fcntl(number, F_GETFL) & os.O_DSYNC:
                full = os.open("/dev/full", os.O_RDWR)
                os.dup2(full, number)
                os.close(full)


@pytest.mark.parametrize("read_before", [False, True])
def test_a_database_that_lmdb_gave_up_is_opened_anew(
    read_before: bool, harness: JournalHarness
) -> None:
    harness.append(50)
    harness.checkpoint()
    fail_meta_pages(database_path(harness.directory))
    harness.append(5)
    begin(harness)
    deadline = Deadline()
    while (
        not (checkpoint := harness.store._checkpointer._checkpoint)
        or not checkpoint.started
    ):
        deadline.check()
        harness.tick()
    until(lambda: not checkpoint.running)

    if read_before:  # The store did not see yet that it failed.
        harness.describe()
    harness.tick()
    assert "cannot write" in harness.store.write_error()
    before = harness.describe()
    end(harness)

    # The failure may have aborted a preallocation, which is retried after a delay.
    while not harness.store.writable():
        deadline.check()
        harness.tick()
    harness.crash()
    assert harness.describe() == before


def _no_space(_: object) -> bytes:
    raise OSError(28, "No space left on device")


# --- damage


PARTS = (
    *("state", "values", "nodes", "producers", "iids"),
    *("groups", "consumers", "pending", "dead"),
)


@pytest.mark.parametrize("name", PARTS)
def test_a_damaged_record_is_refused_with_its_key(name: str, tmp_path: Path) -> None:
    harness = JournalHarness(tmp_path, small())
    harness.open()
    harness.everything()
    harness.store.close()
    with lmdb.open(str(harness.directory / "lmdb"), max_dbs=16) as env:
        db = env.open_db(name.encode())
        with env.begin(write=True) as txn, txn.cursor(db) as cursor:
            assert cursor.first()
            key = bytes(cursor.key())
            txn.put(key, bytes(cursor.value())[:1], db=db)

    with pytest.raises(Corrupt, match=key.hex()):
        harness._start()


@pytest.mark.slow
def test_a_flipped_bit_anywhere_in_a_record_is_refused_with_its_key(
    tmp_path: Path,
) -> None:
    harness = JournalHarness(tmp_path, small())
    harness.open()
    harness.everything()
    harness.store.close()
    database = CheckpointFile(harness.directory)
    tried = 0

    for name in PARTS:
        for key, data in read_all(database, name):
            # The version, the checksum, and every seventh byte from a moving start.
            for at in {0, len(data) - 1, *range(tried % 7, len(data), 7)}:
                flipped = bytes((*data[:at], data[at] ^ 1 << at % 8, *data[at + 1 :]))
                put(database, name, key, flipped)
                with pytest.raises(StoreError, match=key.hex()):
                    load(database)
                tried += 1
            put(database, name, key, data)
    load(database)
    database.close()
    assert tried > 300


def test_a_record_under_another_key_is_refused(tmp_path: Path) -> None:
    harness = JournalHarness(tmp_path, small())
    harness.open()
    harness.append(9)
    harness.store.close()
    database = CheckpointFile(harness.directory)
    (first, _), (second, data), *_ = read_all(database, "nodes")

    put(database, "nodes", first, data)

    with pytest.raises(Corrupt, match=f"{first.hex()} is damaged"):
        load(database)
    put(database, "nodes", second, bytes((99, *data[1:])))
    put(database, "nodes", first, bytes((RECORD_VERSION,)))
    with pytest.raises(Corrupt, match=first.hex()):
        load(database)
    database.close()


@pytest.mark.parametrize("version", [1, 2, RECORD_VERSION + 1])
def test_a_record_of_another_version_is_refused_by_name(
    version: int, tmp_path: Path
) -> None:
    harness = JournalHarness(tmp_path, small())
    harness.open()
    harness.append(9)
    harness.store.close()
    database = CheckpointFile(harness.directory)
    key, data = read_all(database, "values")[0]

    put(database, "values", key, seal(key, bytes((version, *data[1:-4]))))

    with pytest.raises(StoreError, match=f"version {version} is unknown"):
        load(database)
    database.close()


def read_all(database: CheckpointFile, name: str) -> list[tuple[bytes, bytes]]:
    with database._env.begin() as txn, txn.cursor(database._dbs[name]) as cursor:
        return [(bytes(key), bytes(data)) for key, data in cursor]


def put(database: CheckpointFile, name: str, key: bytes, data: bytes) -> None:
    with database._env.begin(write=True) as txn:
        txn.put(key, data, db=database._dbs[name])


def load(database: CheckpointFile) -> None:
    database.read_state()
    database.load(Keyspace(small()))


def test_a_flipped_bit_in_a_payload_is_found_when_it_is_read(
    harness: JournalHarness,
) -> None:
    harness.append(30)
    harness.checkpoint()
    stream, database = harness.stream(), harness.store._database
    assert isinstance(stream, Stream)
    node = stream.nodes[2]
    harness.tick()
    key, data = read_all(database, "payloads")[2]

    for at in range(len(data)):
        node.evict()
        flipped = bytes((*data[:at], data[at] ^ 1 << at % 8, *data[at + 1 :]))
        put(database, "payloads", key, flipped)
        with pytest.raises(Unreadable, match=f"{key.hex()} is damaged") as damage:
            harness.store.read(stream, stream.nodes[1:4])
        assert damage.value.node is node

    put(database, "payloads", key, data)
    harness.store.read(stream, stream.nodes[1:4])
    assert node.resident


def test_a_payload_that_does_not_fit_its_node_is_unreadable(
    harness: JournalHarness,
) -> None:
    harness.append(30)
    harness.checkpoint()
    stream = harness.stream()
    stream.nodes[2].count = 10_000

    with pytest.raises(Unreadable, match="damaged"):
        harness.store.read(stream, stream.nodes[2:3])


def test_a_checkpoint_leaves_a_damaged_payload_to_its_reader(
    harness: JournalHarness,
) -> None:
    harness.append(30)
    harness.checkpoint()
    stream, database = harness.stream(), harness.store._database
    _, parts = stream.range(0, 2**127, None, reverse=False)
    slices = [part for part in parts if isinstance(part, Slice)]
    for node in stream.nodes[:-1]:
        node.evict()
    key, data = read_all(database, "payloads")[2]
    put(database, "payloads", key, data[:-1])
    harness.keyspace.drop(stream)

    harness.checkpoint()

    assert [part.node.resident for part in slices].count(False) <= 1
    for part in slices:
        part.release()


def test_a_node_takes_entries_again_when_the_one_behind_it_is_deleted(
    tmp_path: Path,
) -> None:
    harness = JournalHarness(tmp_path, small(stream_node_max_bytes=200))
    harness.open()
    harness.append(size=10)
    harness.append(size=300)
    large = harness.stream().last_id
    harness.checkpoint()
    harness.tick()
    assert not harness.stream().nodes[0].resident

    harness.delete(large)
    harness.append(size=10)
    harness.commit()
    before = harness.describe()
    harness.crash()

    assert [node.count for node in harness.stream().nodes] == [2]
    assert harness.describe() == before
    harness.store.close()


def test_a_backup_goes_on_while_the_server_rests(tmp_path: Path) -> None:
    harness = JournalHarness(tmp_path, small())
    harness.open()
    harness.append(9)
    harness.store.close()
    database = CheckpointFile(harness.directory)
    all_nodes = read_all(database, "nodes")

    with database.reader() as reader:
        rows = reader.rows("nodes")
        first = next(rows)
        database.reopen()
        read = [first, *rows]

    database.reopen()
    assert read_all(database, "nodes") == all_nodes
    database.close()
    assert len(read) == len(all_nodes) > 1
