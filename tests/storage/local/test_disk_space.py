"""Small and full disks: most of the room is used, and deleting makes room again."""

from __future__ import annotations

import errno
import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from felixresp.config import MiB, Settings
from felixresp.storage.base import Batch
from felixresp.storage.local.disk import Disk
from felixresp.storage.local.disk_space import DiskSpace
from tests.storage.harness import JournalHarness
from tests.storage.local.test_journal import wait_until

KiB = 1024


class SmallDisk(Disk):
    """It has room for so much in a directory, the database's file included."""

    def __init__(self, directory: Path, size_bytes: int) -> None:
        self.size_bytes = size_bytes
        self._directory = directory

    def used_bytes(self) -> int:
        used = 0
        for folder, _, names in os.walk(self._directory):
            for name in names:
                try:
                    used += Path(folder, name).stat().st_blocks * 512
                except FileNotFoundError:  # It was renamed or removed meanwhile.
                    continue
        return used

    def free_bytes(self, directory: Path) -> int:  # noqa: ARG002 - it has just one
        return max(self.size_bytes - self.used_bytes(), 0)

    def pwrite(self, file: int, data: bytes, offset: int) -> int:
        grows = offset + len(data) - os.fstat(file).st_size
        if grows > 0 and grows > self.free_bytes(self._directory):
            raise OSError(errno.ENOSPC, "No space left on device")
        return super().pwrite(file, data, offset)

    def allocate(self, file: int, offset: int, length: int) -> None:
        self.write(file, bytes(length), offset)


def on_disk(tmp_path: Path, size_bytes: int) -> tuple[JournalHarness, SmallDisk]:
    """With default settings."""
    disk = SmallDisk(tmp_path, size_bytes)
    harness = JournalHarness(tmp_path / "data", Settings(), disk)
    harness.open()
    return harness, disk


def add(harness: JournalHarness, size: int = 100 * KiB) -> None:
    harness.append(1, size=size)
    harness.commit()
    harness.tick()


def fill(harness: JournalHarness) -> int:
    """The bytes that it took until it refused; a checkpoint may still make room."""
    taken = 0
    while True:
        while harness.store.writable():
            add(harness)
            taken += 100 * KiB
        for _ in range(3):
            assert not harness.store._checkpointer.failing
            assert harness.store.checkpoint(wait=True)
            harness.tick(1000)
        if not harness.store.writable():
            return taken


@pytest.mark.slow
def test_a_small_disk_is_used_with_default_settings(tmp_path: Path) -> None:
    harness, disk = on_disk(tmp_path, 60 * MiB)

    taken = fill(harness)

    assert taken > 0.6 * disk.size_bytes
    harness.store.close()


@pytest.mark.slow
def test_what_is_trimmed_of_a_full_disk_makes_room(tmp_path: Path) -> None:
    harness, _ = on_disk(tmp_path, 40 * MiB)
    fill(harness)
    length = harness.stream().length

    harness.trim(length * 3 // 4)
    harness.commit()
    wait_until(harness.store.writable, harness)
    added = fill(harness)

    assert added > length / 8 * 100 * KiB
    before = harness.describe()
    harness.crash()
    assert harness.describe() == before
    harness.store.close()


@pytest.mark.slow
def test_a_burst_that_no_tick_interrupts_ends_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Every spare segment is in use, none can be made, and no checkpoint helps."""
    with monkeypatch.context() as patch:
        patch.setattr("felixresp.storage.local.lmdb_file._MAP_BYTES", 5 * MiB)
        harness, disk = on_disk(tmp_path, 30 * MiB)
        for _ in range(50):  # So much comes in one turn, before the server looks.
            harness.append(1, size=900 * KiB)
            harness.commit()
        assert harness.store.exhausted()
        assert not harness.store.checkpoint(wait=True)
    held = harness.durable[-1]

    disk.size_bytes *= 10
    wait_until(harness.store.writable, harness)

    assert harness.durable[-1] > held
    before = harness.describe()
    harness.crash()
    assert harness.describe() == before
    harness.store.close()


@pytest.mark.slow
@pytest.mark.parametrize("is_large", [False, True])
def test_a_change_that_no_disk_of_this_size_takes_is_undone(
    tmp_path: Path, is_large: bool
) -> None:
    harness, _ = on_disk(tmp_path, 30 * MiB)
    add(harness)
    before = harness.describe()
    harness.store.on_failure = lambda _: harness.open() and None

    harness.append(1, size=40 * MiB)
    harness.store.submit(Batch(harness.keyspace.take(), (), is_large))

    assert harness.describe() == before
    assert "no room" in harness.keyspace.ledger.notices[0]
    add(harness)
    assert harness.stream().length == 2
    harness.store.close()


def test_a_checkpoint_that_fails_between_ticks_waits_a_whole_second(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A runaway log must have time to show itself before the journal is lent."""
    harness, _ = on_disk(tmp_path, 60 * MiB)
    add(harness)
    checkpointer = harness.store._checkpointer
    with monkeypatch.context() as patch:
        write = Mock(side_effect=MemoryError)
        patch.setattr("felixresp.storage.checkpoint.image.write", write)
        assert not harness.store.checkpoint(wait=True)

    harness.tick(990)  # Most of this passed before the failure.
    harness.tick(990)
    assert checkpointer.failing
    assert not checkpointer.running

    wait_until(harness.store.writable, harness)
    harness.store.close()


def test_an_empty_store_takes_next_to_nothing(tmp_path: Path) -> None:
    harness, disk = on_disk(tmp_path, 2**40)
    for _ in range(5):
        harness.tick(1000)

    harness.store.close()

    assert disk.used_bytes() < 200 * KiB


@pytest.mark.parametrize(
    ("free_bytes", "segment_bytes"),
    [(2**40, 64 * MiB), (200 * MiB, 6 * MiB), (MiB, MiB), (0, MiB)],
)
def test_segments_are_smaller_on_a_small_disk(
    free_bytes: int, segment_bytes: int, tmp_path: Path
) -> None:
    room = DiskSpace(tmp_path, SmallDisk(tmp_path, free_bytes), Settings())

    assert room.segment_bytes == segment_bytes
    assert room.checkpoint_bytes <= free_bytes / 8
