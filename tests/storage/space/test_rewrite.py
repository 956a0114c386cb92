"""Disk space comes back, by itself or on request, and no step of that risks data."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from time import sleep

import pytest

from felixresp.config import MiB
from felixresp.engine.collections.deltas import PUT, REMOVE
from felixresp.engine.collections.hash_value import Hash
from felixresp.storage.local import lmdb_copy, lmdb_writer, rewrite
from felixresp.storage.local.lmdb_file import database_path
from felixresp.storage.local.segments import READY_MIN
from tests.storage.harness import JournalHarness, small
from tests.storage.local.test_disk_space import SmallDisk
from tests.storage.local.test_journal import reopened
from tests.storage.space.test_large_checkpoints import all_rows, recovered
from tests.support.waiting import Deadline, until

pytestmark = pytest.mark.slow(everywhere=True)

KiB = 1024
_WAITS = "import time; time.sleep(600)\n"


class Watched(SmallDisk):
    """Tells ``on_step`` of what is done in the database's folder, before and after."""

    on_step: Callable[[str], object] = staticmethod(lambda _: None)

    def rename(self, old: Path, new: Path) -> None:
        if new.name == "data.mdb":
            self.on_step("rename")
        super().rename(old, new)
        if new.name == "data.mdb":
            self.on_step("renamed")

    def sync_directory(self, path: Path) -> None:
        if path.name == "lmdb":
            self.on_step("sync")
        super().sync_directory(path)


@pytest.fixture
def disk(tmp_path: Path) -> Watched:
    return Watched(tmp_path / "data", 2**40)


@pytest.fixture
def harness(
    tmp_path: Path, disk: Watched, monkeypatch: pytest.MonkeyPatch
) -> Iterator[JournalHarness]:
    monkeypatch.setattr(rewrite, "_SLACK_BYTES", MiB // 2)
    settings = small(checkpoint_bytes=2 * MiB, journal_segment_bytes=256 * KiB)
    with closing(JournalHarness(tmp_path / "data", settings, disk)) as harness:
        harness.open()
        harness.make_segments()
        harness.everything()
        harness.keyspace.ledger.notices.clear()
        yield harness


@pytest.fixture
def drained(harness: JournalHarness) -> JournalHarness:
    fill_stream(harness)()
    save(harness)
    return harness


def save(harness: JournalHarness) -> None:
    harness.commit()
    assert harness.store.checkpoint(wait=True)


def fill_stream(harness: JournalHarness) -> Callable[[], object]:
    """Store a backlog of 4 MB; return what drains it."""
    for _ in range(20):
        harness.append(100, b"backlog", size=2000)
        harness.commit()
    save(harness)
    return lambda: harness.trim(1, b"backlog")


def fill_dropped(harness: JournalHarness) -> Callable[[], object]:
    fill_stream(harness)
    return lambda: harness.keyspace.drop(harness.stream(b"backlog"))


def fill_keys(harness: JournalHarness) -> Callable[[], object]:
    keyspace = harness.keyspace
    values = [keyspace.set_string(5, b"%d" % n, bytes(1000)) for n in range(3000)]
    save(harness)
    return lambda: list(map(keyspace.drop, values[1:]))


def fill_hash(harness: JournalHarness) -> Callable[[], object]:
    keyspace, fields = harness.keyspace, [b"%d" % n for n in range(2000)]
    value = Hash(harness.keyspace.ledger, harness.keyspace.ledger.number(), 5, b"hash")
    harness.keyspace.add(value)
    for field in fields:
        keyspace.edit(value, PUT, [field, bytes(2000)], b"hset")
    save(harness)
    return lambda: keyspace.edit(value, REMOVE, fields[50:], b"hdel")


def size(harness: JournalHarness) -> int:
    return database_path(harness.directory).stat().st_size


def files(harness: JournalHarness) -> list[str]:
    return sorted(os.listdir(database_path(harness.directory).parent))


def ask(harness: JournalHarness) -> None:
    """BGREWRITEAOF"""
    harness.store.statistics.rewrites.scheduled = True
    harness.store.checkpoint(wait=False)


def begin_copy(harness: JournalHarness) -> lmdb_copy.Copy:
    ask(harness)
    copy = until(lambda: (harness.tick(0), harness.store._rewriter._copy)[1])
    assert copy is not None
    return copy


def finish(harness: JournalHarness) -> None:
    rewrites = harness.store.statistics.rewrites

    def done() -> bool:
        harness.tick(0)
        return not rewrites.scheduled and rewrites.began_ms < 0

    until(done)


def rest(harness: JournalHarness, seconds: int) -> None:
    """Tick only when the store asks for it, as a server does. Threads and processes
    take no time."""
    store, end_ms = harness.store, harness.now_ms + seconds * 1000
    delay_ms: int | None = 0
    deadline = Deadline()
    while delay_ms is not None and harness.now_ms < end_ms:
        deadline.check()
        if store.saving or store._rewriter._copy or store._preallocator._in_progress:
            sleep(0.001)
            delay_ms = 0
        delay_ms = harness.tick(delay_ms)
    harness.now_ms = max(harness.now_ms, end_ms)


@pytest.mark.parametrize("asked", [False, True])
@pytest.mark.parametrize("fill", [fill_stream, fill_dropped, fill_keys, fill_hash])
@pytest.mark.slow
def test_the_space_of_a_backlog_comes_back(
    harness: JournalHarness,
    monkeypatch: pytest.MonkeyPatch,
    fill: Callable[[JournalHarness], Callable[[], object]],
    asked: bool,
) -> None:
    monkeypatch.setattr(lmdb_writer, "_GARBAGE_MAX", 200)
    drain = fill(harness)
    full = size(harness)
    drain()
    harness.commit()
    before = harness.describe()

    if asked:
        ask(harness)
        finish(harness)
    else:
        rest(harness, 120)

    assert size(harness) < MiB // 2 < 3 * MiB < full
    assert harness.store.statistics.rewrites.count == 1
    assert harness.describe() == before
    harness.crash()
    assert harness.describe() == before


@pytest.mark.slow
def test_half_empty_pages_are_filled(harness: JournalHarness) -> None:
    keyspace = harness.keyspace
    values = [keyspace.set_string(5, b"%d" % n, bytes(200)) for n in range(9000)]
    save(harness)
    for value in values[::2]:
        keyspace.drop(value)
    harness.commit()

    ask(harness)
    finish(harness)

    assert size(harness) < 4500 * 300


@pytest.mark.parametrize("asked", [False, True])
@pytest.mark.slow
def test_spare_segments_are_deleted(drained: JournalHarness, asked: bool) -> None:
    def segments() -> int:
        return len(list(drained.directory.glob("journal-*")))

    for _ in range(6):
        drained.make_segments()
        drained.append(100, size=2000)
        drained.commit()
    save(drained)
    until(lambda: not drained.store._preallocator._in_progress or not drained.tick(0))
    assert segments() > 2 + READY_MIN

    if asked:
        ask(drained)
        finish(drained)
    else:
        rest(drained, 90)

    rest(drained, 1)
    until(lambda: segments() == 1 + READY_MIN)
    fill_stream(drained)  # Their numbers are used again.
    drained.append()
    drained.commit()
    before = drained.describe()
    drained.crash()
    assert drained.describe() == before


def test_a_steady_load_is_not_rewritten(harness: JournalHarness) -> None:
    for _ in range(12):
        for number in range(15):
            harness.keyspace.set_string(5, b"%d" % number, bytes(100 * KiB))
        harness.commit()
        rest(harness, 33)
        harness.append()  # The journal is never at rest.
        harness.commit()
        rest(harness, 1)

    assert size(harness) > 2 * harness.store.image.used_bytes + MiB // 2
    assert harness.store.statistics.rewrites.count == 0


@pytest.mark.slow
def test_a_kill_at_any_step_loses_nothing(
    drained: JournalHarness, disk: Watched, tmp_path: Path
) -> None:
    steps, copies = [], []

    def kill(step: str) -> None:
        steps.append(step)
        copies.append(reopened(drained, tmp_path / step))

    copy = begin_copy(drained)
    drained.append(5)
    drained.poll(5)
    drained.commit()
    before = drained.describe()
    drained.store.release_memory()  # It reopens the file.
    kill("copying")
    until(lambda: not copy.running)
    disk.on_step = kill
    finish(drained)
    save(drained)
    kill("saved")

    # No checkpoint is written before the new name is durable.
    assert steps == ["copying", "rename", "renamed", "sync", "saved"]
    for each in copies:
        assert recovered(each, drained) == before
        assert files(each) == ["data.mdb", "lock.mdb"]


def test_the_process_of_a_killed_server_removes_its_copy(
    drained: JournalHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(os, "getpid", lambda: 0)
        copy = drained.store.image.copy()

    assert copy.failure() == "the server is gone"
    assert files(drained) == ["data.mdb", "lock.mdb"]


def test_the_file_is_not_replaced_under_a_backup(drained: JournalHarness) -> None:
    copy, full = begin_copy(drained), size(drained)
    with drained.store.image.reader() as reader:
        stored = list(all_rows(reader))
        until(lambda: not copy.running)
        drained.tick()

        assert size(drained) == full
        assert list(all_rows(reader)) == stored
    finish(drained)

    assert size(drained) < full
    with drained.store.image.reader() as reader:
        assert list(all_rows(reader)) == stored


@pytest.mark.slow
@pytest.mark.parametrize("commits", [0, 1])  # LMDB's two meta pages take turns.
def test_another_process_may_have_the_old_file_open(
    drained: JournalHarness, commits: int
) -> None:
    code = (
        "import lmdb, sys; env = lmdb.open(sys.argv[1], readonly=True);"
        " txn = env.begin(); print(flush=True); input(); print(len(list(txn.cursor())))"
    )
    command = [sys.executable, "-c", code, str(drained.directory / "lmdb")]
    pipe, before = subprocess.PIPE, drained.describe()
    for _ in range(commits):
        save(drained)
    with subprocess.Popen(command, stdin=pipe, stdout=pipe) as reader:
        assert reader.stdout is not None
        reader.stdout.readline()
        ask(drained)
        finish(drained)
        save(drained)

        assert int(reader.communicate(b"\n")[0]) > 10
    assert size(drained) < MiB
    drained.crash()
    assert drained.describe() == before


def test_checkpoints_wait_for_the_copy_until_the_journal_is_long(
    drained: JournalHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lmdb_copy, "_COPY", _WAITS)
    copy, statistics = begin_copy(drained), drained.store.statistics
    checkpoints = statistics.checkpoints
    drained.store.checkpoint(wait=False)
    drained.append(3, size=MiB)
    drained.commit()
    drained.tick(600_000)
    assert (statistics.checkpoints, copy.running) == (checkpoints, True)

    drained.append(6, size=MiB)
    drained.checkpoint()

    assert not copy.running
    assert files(drained) == ["data.mdb", "lock.mdb"]
    assert "the journal grew too fast" in drained.keyspace.ledger.notices[-1]


def test_save_and_a_stop_do_not_wait_for_the_copy(
    drained: JournalHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lmdb_copy, "_COPY", _WAITS)
    first = begin_copy(drained)
    save(drained)
    drained.tick()
    second = drained.store._rewriter._copy
    assert second is not None
    drained.close()

    assert not first.running
    assert not second.running
    assert files(drained) == ["data.mdb", "lock.mdb"]
    assert drained.store.statistics.rewrites.failures == 0


@pytest.mark.slow
def test_a_failed_copy_is_removed_and_tried_ever_more_rarely(
    drained: JournalHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    rewrites, before = drained.store.statistics.rewrites, drained.describe()
    with monkeypatch.context() as patch:
        patch.setattr(lmdb_copy, "_COPY", "sys.exit('No space left on device')")
        rest(drained, 300)

    assert rewrites.failures == rewrites.count == 4
    assert files(drained) == ["data.mdb", "lock.mdb"]
    assert drained.keyspace.ledger.notices[-1] == (
        "the database was not rewritten: No space left on device"
    )
    assert drained.store.writable()
    rest(drained, 300)
    assert (rewrites.failures, rewrites.count) == (0, 5)
    assert size(drained) < MiB
    assert drained.describe() == before


@pytest.mark.parametrize(("free", "done"), [(1.5, False), (3, True)])
def test_a_copy_begins_only_if_it_leaves_room(
    drained: JournalHarness, disk: Watched, free: float, done: bool
) -> None:
    drained.append(1, size=MiB)
    save(drained)
    drained.make_segments()
    disk.free_bytes = lambda _: int(free * MiB)  # type: ignore[method-assign, assignment]

    ask(drained)
    finish(drained)

    assert (size(drained) < 2 * MiB) == done
    assert done or "free some space" in drained.keyspace.ledger.notices[-1]


@pytest.mark.slow
def test_a_copy_needs_room_for_keys_whose_deletion_is_not_stored(harness):
    delete = fill_keys(harness)
    needed_bytes = harness.store._rewriter._copy_bytes

    delete()
    harness.commit()
    assert needed_bytes() > 3_000_000

    save(harness)
    assert needed_bytes() < MiB


@pytest.mark.slow
def test_a_copy_that_fills_the_disk_says_so(drained, disk, monkeypatch):
    monkeypatch.setattr(lmdb_copy, "_COPY", "sys.exit('Input/output error')")
    begin_copy(drained)
    disk.size_bytes = disk.used_bytes()

    finish(drained)

    notices = drained.keyspace.ledger.notices
    assert any("the copy has filled the disk" in notice for notice in notices)
    assert files(drained) == ["data.mdb", "lock.mdb"]


def test_the_journal_takes_the_room_of_a_copy(
    drained: JournalHarness, disk: Watched, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lmdb_copy, "_COPY", _WAITS)
    copy = begin_copy(drained)
    copy.path.write_bytes(bytes(2 * MiB))
    disk.size_bytes = disk.used_bytes()

    drained.append(1, size=MiB)
    seq = drained.commit()

    assert (drained.durable[-1], drained.failures) == (seq, [])
    assert not copy.path.exists()
    disk.size_bytes = 2**40
