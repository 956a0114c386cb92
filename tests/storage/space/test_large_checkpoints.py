"""A checkpoint that takes several commits, and is written while it is read."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from random import Random
from threading import Thread
from typing import Any

import pytest

from felixresp.engine.streams.unique import UniqueValues
from felixresp.storage.base import NoAnswer
from felixresp.storage.checkpoint import checkpoint
from felixresp.storage.checkpoint import image as images
from felixresp.storage.checkpoint.image import NAMES, Reader
from felixresp.storage.formats import records
from felixresp.storage.local import lmdb_writer
from felixresp.storage.local.lmdb_file import CheckpointFile, database_path
from tests.storage.harness import JournalHarness, small
from tests.storage.local.test_journal import overwrite, reopened
from tests.support.waiting import Deadline, until

pytestmark = pytest.mark.slow(everywhere=True)

PAGE = 4096
Hook = Callable[[Callable[[], object]], None]


@pytest.fixture
def after_each_commit(monkeypatch: pytest.MonkeyPatch) -> Hook:
    """Makes every checkpoint large, and sets what happens between its commits."""
    monkeypatch.setattr(lmdb_writer, "_DIRTY_BYTES", 4 * PAGE)
    monkeypatch.setattr(checkpoint, "_SLICE", 3)
    monkeypatch.setattr(checkpoint, "_QUEUED_SLICES_MAX", 1)
    begin, calls = lmdb_writer.RowWriter._begin, []

    def begin_again(rows: lmdb_writer.RowWriter) -> None:
        begin(rows)
        if calls and rows._before is not None:
            calls[-1]()

    monkeypatch.setattr(lmdb_writer.RowWriter, "_begin", begin_again)
    return calls.append


@pytest.fixture
def changed(harness: JournalHarness) -> JournalHarness:
    """Records of all kinds are stored, and many of them have changed since."""
    harness.make_segments()
    harness.everything()
    set_strings(harness, b"old")
    assert harness.store.checkpoint(wait=True)
    harness.append(30, size=1000)
    harness.poll(40)
    harness.trim(25)
    harness.keyspace.drop(harness.stream(b"copied"))
    set_strings(harness, b"new")
    return harness


def set_strings(harness: JournalHarness, word: bytes) -> None:
    for number in range(40):
        harness.keyspace.set_string(3, b"%d" % number, word * 300)
    harness.commit()


def recovered(copy: JournalHarness, like: JournalHarness) -> dict[str, Any]:
    copy.open()
    with closing(copy):
        copy.committed_ms = like.committed_ms
        return copy.describe()


@pytest.mark.parametrize("how", ["in time", "behind", "awaited"])
def test_commits_are_small_while_there_is_time(
    after_each_commit, monkeypatch, tmp_path, how
):
    monkeypatch.setattr(lmdb_writer, "_DIRTY_BYTES", 2**30)
    monkeypatch.setattr(lmdb_writer, "_PACED_BYTES", 10_000)
    monkeypatch.setattr(lmdb_writer, "_BATCH", 2)
    harness = JournalHarness(tmp_path, small(checkpoint_bytes=100_000))
    harness.open()
    with closing(harness):
        commits = []
        after_each_commit(lambda: commits.append(harness.store.statistics.checkpoints))
        set_strings(harness, b"old")
        before = harness.store.statistics.checkpoints
        harness.store.checkpoint(wait=how == "awaited")
        if how == "behind":
            set_strings(harness, b"very much more")
        deadline = Deadline()
        while harness.store.statistics.checkpoints == before:
            deadline.check()
            harness.tick()

        assert commits.count(before) == (3 if how == "in time" else 0)


def all_rows(reader: Reader) -> Iterator[tuple[str, bytes, bytes]]:
    return ((name, *row) for name in NAMES for row in reader.rows(name))


@pytest.mark.slow
def test_a_kill_after_any_commit_loses_nothing(
    changed: JournalHarness, after_each_commit: Hook, tmp_path: Path
) -> None:
    before, copies = changed.describe(), list[JournalHarness]()
    after_each_commit(
        lambda: copies.append(reopened(changed, tmp_path / f"{len(copies)}"))
    )
    assert changed.store.checkpoint(wait=True)
    after_each_commit(lambda: None)

    assert len(copies) > 5
    for copy in [*copies, reopened(changed, tmp_path / "complete")]:
        assert recovered(copy, changed) == before


@pytest.mark.parametrize("page", [0, 1])
@pytest.mark.parametrize("commits", [1, 2, 5])
def test_a_kill_halfway_through_the_rollback_loses_nothing(
    changed: JournalHarness,
    after_each_commit: Hook,
    tmp_path: Path,
    page: int,
    commits: int,
) -> None:
    before, copies, left = changed.describe(), [], iter(range(commits, -1000, -1))
    meta = database_path(changed.directory).read_bytes()[page * PAGE :][:PAGE]
    after_each_commit(
        lambda: next(left) == 1 and copies.append(reopened(changed, tmp_path / "copy"))
    )
    assert changed.store.checkpoint(wait=True)

    overwrite(database_path(copies[0].directory), page * PAGE, meta)

    assert recovered(copies[0], changed) == before


def test_a_failure_after_some_commits_is_rolled_back_and_tried_again(
    changed: JournalHarness, after_each_commit: Hook
) -> None:
    image, before, left = changed.store.image, changed.describe(), iter(range(4))
    with image.reader() as reader:
        stored = list(all_rows(reader))

    def run_out() -> None:
        if next(left, None) is None:
            raise MemoryError

    after_each_commit(run_out)
    changed.store.checkpoint(wait=False)
    until(lambda: changed.tick() is None or changed.store.write_error())

    assert "out of memory; raise the memory limit" in changed.store.write_error()
    with image.reader() as reader:
        assert list(all_rows(reader)) == stored
    after_each_commit(lambda: None)
    changed.checkpoint()
    assert changed.crash().changes_replayed == 0
    assert changed.describe() == before


@pytest.mark.usefixtures("after_each_commit")
def test_changes_while_it_is_written_are_left_to_the_next(
    changed: JournalHarness,
) -> None:
    store = changed.store
    store.checkpoint(wait=False)
    running = store._checkpointer._checkpoint
    assert running is not None
    until(lambda: changed.tick() is None or running.started)
    assert not running._complete
    changed.ack(*list(changed.group().pending)[:5])
    changed.append(5)
    set_strings(changed, b"newer")
    until(lambda: changed.tick() is None or not store.saving)
    before = changed.describe()

    assert changed.crash().changes_replayed
    assert changed.describe() == before


def test_a_backup_sees_only_complete_checkpoints(
    changed: JournalHarness, after_each_commit: Hook
) -> None:
    image, refused = changed.store.image, []

    def begin_backup() -> None:
        with pytest.raises(NoAnswer) as error, image.reader():
            pass
        refused.append(error)

    after_each_commit(begin_backup)
    with image.reader() as reader:
        stored = list(all_rows(reader))
        assert changed.store.checkpoint(wait=True)

        assert refused
        assert list(all_rows(reader)) == stored


@pytest.mark.usefixtures("after_each_commit")
def test_a_fill_leaves_the_state_as_it_was(
    changed: JournalHarness, tmp_path: Path
) -> None:
    target = JournalHarness(tmp_path / "target", small())
    target.open()
    target.close()
    with closing(CheckpointFile(target.directory)) as image:
        state = image.read_state()
        with changed.store.image.reader() as source:
            image.fill(source)
            with image.reader() as filled:
                assert list(filled.rows("values")) == list(source.rows("values"))
        assert image.read_state() == state


def test_a_value_that_could_not_be_read_is_never_left_out(
    changed: JournalHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is no longer dirty, so the journal must keep it: the server has to end."""

    def run_out(*_: object) -> None:
        raise MemoryError

    with monkeypatch.context() as patch:
        patch.setattr(checkpoint.Checkpoint, "_add", run_out)
        with pytest.raises(MemoryError):
            changed.store.checkpoint(wait=True)

    with pytest.raises(MemoryError):
        changed.tick()
    changed.store._broken = True


def test_a_thread_that_cannot_start_fails_only_the_checkpoint(
    changed: JournalHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(_: Thread) -> None:
        msg = "can't start new thread"
        raise RuntimeError(msg)

    before = changed.describe()
    with monkeypatch.context() as patch:
        patch.setattr(Thread, "start", refuse)
        changed.store.checkpoint(wait=False)
        until(lambda: changed.tick() is None or changed.store.write_error())

    assert "out of memory" in changed.store.write_error()
    changed.checkpoint()
    assert changed.crash().changes_replayed == 0
    assert changed.describe() == before


def test_no_earlier_release_reads_half_a_checkpoint(
    changed: JournalHarness, after_each_commit: Hook
) -> None:
    image, versions = changed.store.image, set()

    def look() -> None:
        with image._begin() as txn:
            versions.add(txn.get(b"state", b"", image._dbs["state"])[0])

    after_each_commit(look)
    assert changed.store.checkpoint(wait=True)

    assert [records.is_known(version) for version in versions] == [False]


def shuffled(count: int) -> list[int]:
    return Random(1).sample(range(count), count)


def deleted_keys(harness: JournalHarness) -> None:
    values = [
        harness.keyspace.set_string(0, b"%d" % n, bytes(100)) for n in range(4000)
    ]
    harness.commit()
    assert harness.store.checkpoint(wait=True)
    for number in shuffled(4000):
        harness.keyspace.drop(values[number])


def finished_jobs(harness: JournalHarness) -> None:
    harness.group()
    for _ in range(3000):
        harness.now_ms += 1
        harness.append()
    ids = [id_ for name in range(30) for id_ in harness.poll(100, b"%d" % name)]
    harness.commit()
    assert harness.store.checkpoint(wait=True)
    harness.ack(*ids[::2])


def unique_values(harness: JournalHarness) -> None:
    harness.append()
    harness.stream().unique = values = UniqueValues()
    for number in shuffled(4000):
        values.put(number.to_bytes(2, "big") * 8, 1)


@pytest.mark.parametrize(
    ("change", "growth"), [(deleted_keys, 1), (finished_jobs, 1.5), (unique_values, 8)]
)
def test_changes_in_any_order_copy_a_page_about_once(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    change: Callable[[JournalHarness], None],
    growth: float,
) -> None:
    """No page is reused before the last commit, so each copy takes disk space."""
    settings = small(checkpoint_bytes=2**30, stream_node_max_entries=100)
    with closing(JournalHarness(tmp_path, settings)) as harness:
        harness.open()
        change(harness)
        harness.commit()
        monkeypatch.setattr(lmdb_writer, "_DIRTY_BYTES", 64 * PAGE)
        monkeypatch.setattr(images, "_RUN", 100)
        image = harness.store.image
        before = image.size_bytes

        assert harness.store.checkpoint(wait=True)

        assert image.size_bytes - before < growth * max(before, image.used_bytes)


def test_values_are_read_by_neighbourhood_even_if_they_change(
    harness: JournalHarness,
) -> None:
    keyspace, ledger = harness.keyspace, harness.keyspace.ledger
    values = []
    for number in range(20):
        ledger.know_number(ledger.next_number + 5000)
        values.append(keyspace.set_string(0, b"%d" % number, b"old"))
    harness.commit()
    assert harness.store.checkpoint(wait=True)
    for number in shuffled(20):
        values[number].touch()

    ledger.begin_snapshot()
    for number in shuffled(10):
        keyspace.set_string(0, b"%d" % number, b"new")
        keyspace.drop(values[number])

    read = [(each.key, each.data) for each in iter(ledger.next_snapshot, None)]
    assert read == [(value.key, b"old") for value in values]


@pytest.mark.parametrize("size", [200, 1100, 1900])
def test_new_keys_fill_their_pages(harness: JournalHarness, size: int) -> None:
    for number in range(3000):
        harness.keyspace.set_string(0, b"%d" % number, bytes(size))
    harness.commit()

    assert harness.store.checkpoint(wait=True)

    assert harness.store.image.used_bytes < 1.4 * 3000 * size


def test_scattered_deletions_keep_few_pages_in_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, after_each_commit: Hook
) -> None:
    with closing(JournalHarness(tmp_path, small(checkpoint_bytes=2**30))) as harness:
        harness.open()
        monkeypatch.setattr(lmdb_writer, "_DIRTY_BYTES", 32 * PAGE)
        keys = harness.keyspace
        values = [keys.set_string(0, b"%d" % n, bytes(900)) for n in range(1500)]
        harness.commit()
        assert harness.store.checkpoint(wait=True)
        for value in values[::4]:
            keys.drop(value)
        harness.commit()
        commits = []
        after_each_commit(lambda: commits.append(None))

        assert harness.store.checkpoint(wait=True)

        # Each deletion changes a page of its own.
        assert len(values[::4]) / (len(commits) + 1) < 2 * 32
