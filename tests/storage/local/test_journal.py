"""What the journal keeps, cuts and refuses; what it does on a bad disk."""

from __future__ import annotations

import errno
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from threading import Lock
from time import sleep

import pytest

from felixresp.engine.keys.keyspace import Keyspace
from felixresp.storage.base import Batch, Corrupt, Locked, StoreError
from felixresp.storage.formats.frames import (
    BLOCK_BYTES,
    FRAME_BYTES,
    align,
    encode_segment,
)
from felixresp.storage.local.disk import Disk
from felixresp.storage.local.segments import READY_MIN
from felixresp.storage.local.store import JournalStore
from tests.storage.harness import JournalHarness, small
from tests.support.snapshots import copy_directory
from tests.support.waiting import Deadline

FRAME_SEQ = 10  # offset in a frame of its number


def commit(harness: JournalHarness, count: int) -> None:
    for _ in range(count):
        harness.append()
        harness.commit()


def written(harness: JournalHarness) -> list[tuple[Path, int, int]]:
    """Path, offset and bytes of each frame, in order."""
    found = []
    for path in sorted(harness.directory.glob("journal-*")):
        data, at = path.read_bytes(), BLOCK_BYTES
        while data[at : at + 4] == b"\xf5fxJ":
            length = FRAME_BYTES + int.from_bytes(data[at + 18 : at + 26], "little")
            seq = int.from_bytes(data[at + FRAME_SEQ : at + 18], "little")
            found.append((seq, path, at, length))
            at = align(at + length)
    return [(path, at, length) for _, path, at, length in sorted(found)]


def fill_segments(harness: JournalHarness) -> list[tuple[Path, int, int]]:
    """The frames of three segments at least."""
    while len({path for path, _, _ in written(harness)}) < 3:
        harness.append(10, size=200)
        harness.commit()
        harness.tick()
    return written(harness)


def overwrite(path: Path, offset: int, data: bytes) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(data)


def reopened(
    harness: JournalHarness, directory: Path, reached: bytes | None = None
) -> JournalHarness:
    """Another harness in a copy of what is on the disk; not opened yet.

    ``reached`` is the note from before the last commit: its sync had not returned.
    """
    shutil.rmtree(directory, ignore_errors=True)
    copy_directory(harness.directory, directory / "life-0")
    copy = JournalHarness(directory, harness.settings)
    if reached is not None:
        note(copy).write_bytes(reached)
    return copy


def note(harness: JournalHarness) -> Path:
    """It says how far the journal reached the disk."""
    return harness.directory / "reached"


def test_a_change_of_a_long_string_writes_what_changed(harness: JournalHarness) -> None:
    string = harness.keyspace.set_string(0, b"log", bytes(500_000))
    harness.commit()

    for _ in range(10):
        harness.keyspace.write_string(string, string.size_bytes, b"a line", b"append")
        harness.commit()

    assert [length < 1000 for _, _, length in written(harness)[-10:]] == [True] * 10
    assert harness.keyspace.databases[0][b"log"] is string
    harness.crash()
    kept = harness.keyspace.string(0, b"log")
    assert kept is not None
    assert kept.data == bytes(500_000) + b"a line" * 10


def test_a_write_ends_with_a_page_or_with_its_segment(tmp_path: Path) -> None:
    size_bytes, ends = 17 * 4096 - BLOCK_BYTES, set()

    class Watched(Disk):
        def pwrite(self, file: int, data: bytes, offset: int) -> int:
            if data[:4] == b"\xf5fxJ" and os.fstat(file).st_size == size_bytes:
                ends.add(offset + len(data))
            return super().pwrite(file, data, offset)

    settings = small(journal_segment_bytes=size_bytes, checkpoint_bytes=2**20)
    harness = JournalHarness(tmp_path, settings, Watched())
    harness.open()
    for _ in range(200):
        commit(harness, 1)
        deadline = Deadline()
        while not harness.store._preallocator.ready:
            deadline.check()
            harness.tick()
    harness.crash()

    assert ends == {*range(4096, size_bytes, 4096), size_bytes}
    assert harness.stream().length == 200
    harness.store.close()


# --- a torn end


@pytest.mark.slow
def test_a_torn_last_frame_is_cut_wherever_it_tore(
    harness: JournalHarness, tmp_path: Path
) -> None:
    commit(harness, 2)
    before, reached = harness.describe(), note(harness).read_bytes()
    commit(harness, 1)
    path, offset, length = written(harness)[-1]

    for kept in range(length):
        copy = reopened(harness, tmp_path / "copy", reached)
        torn = copy.directory / path.name
        overwrite(torn, offset + kept, bytes(length - kept))
        found = copy.open()

        assert copy.describe() == before
        assert found.torn_bytes <= length
        copy.store.close()


@pytest.mark.slow
def test_a_damaged_byte_of_the_last_frame_cuts_it(
    harness: JournalHarness, tmp_path: Path
) -> None:
    commit(harness, 2)
    before, reached = harness.describe(), note(harness).read_bytes()
    commit(harness, 1)
    path, offset, length = written(harness)[-1]
    whole = path.read_bytes()

    for at in range(offset, offset + length, 3):
        copy = reopened(harness, tmp_path / "copy", reached)
        overwrite(copy.directory / path.name, at, bytes((whole[at] ^ 0x55,)))
        copy.open()

        assert copy.describe() == before
        copy.store.close()


def test_the_end_may_be_in_a_file_that_is_cut_short(
    harness: JournalHarness, tmp_path: Path
) -> None:
    commit(harness, 2)
    before, reached = harness.describe(), note(harness).read_bytes()
    commit(harness, 1)
    path, offset, length = written(harness)[-1]
    copy = reopened(harness, tmp_path / "copy", reached)
    os.truncate(copy.directory / path.name, offset + length - 1)

    copy.open()

    assert copy.describe() == before
    copy.store.close()


def test_a_cut_frame_does_not_come_back(
    harness: JournalHarness, tmp_path: Path
) -> None:
    commit(harness, 1)
    reached = note(harness).read_bytes()
    commit(harness, 1)
    path, offset, length = written(harness)[-1]
    overwrite(path, offset + length - 1, b"\xaa")
    copy = reopened(harness, tmp_path / "copy", reached)
    copy.open()
    commit(copy, 1)
    before = copy.describe()

    copy.crash()

    assert copy.describe() == before
    copy.store.close()


# --- damage


def test_damage_before_the_end_is_refused_with_file_and_offset(
    harness: JournalHarness, tmp_path: Path
) -> None:
    commit(harness, 5)
    path, offset, length = written(harness)[2]
    copy = reopened(harness, tmp_path / "copy")
    overwrite(copy.directory / path.name, offset + length - 1, b"\xaa")

    with pytest.raises(Corrupt, match=f"{path.name}.*offset {offset} "):
        copy.open()


def test_damage_at_a_segments_end_is_refused_when_the_next_one_goes_on(
    harness: JournalHarness, tmp_path: Path
) -> None:
    frames = fill_segments(harness)
    last = [f for f in frames if f[0] == frames[0][0]][-1]
    copy = reopened(harness, tmp_path / "copy")
    overwrite(copy.directory / last[0].name, last[1] + 40, b"\xaa\x55\xaa")

    with pytest.raises(Corrupt, match=f"{last[0].name}.*offset {last[1]} "):
        copy.open()


def test_damage_at_a_segments_start_is_refused_with_that_segment(
    harness: JournalHarness, tmp_path: Path
) -> None:
    frames = fill_segments(harness)
    paths = sorted({path for path, _, _ in frames})
    start = next(f for f in frames if f[0] == paths[1])
    copy = reopened(harness, tmp_path / "copy")
    overwrite(copy.directory / start[0].name, start[1] + 40, b"\xaa\x55\xaa")

    with pytest.raises(Corrupt, match=f"{start[0].name}.*offset {start[1]} "):
        copy.open()


def test_a_segment_that_holds_other_frames_is_refused_by_name(
    harness: JournalHarness, tmp_path: Path
) -> None:
    """Its frames are sound, and have numbers from long before."""
    commit(harness, 1)
    old = written(harness)[0][0].read_bytes()
    frames = fill_segments(harness)
    path = sorted({path for path, _, _ in frames})[1]
    copy = reopened(harness, tmp_path / "copy")
    header = encode_segment(int(path.name[-16:]), salt=old[20:36])
    (copy.directory / path.name).write_bytes(header + old[BLOCK_BYTES:])

    with pytest.raises(Corrupt, match=f"{path.name}: frame .* offset 512 is damaged"):
        copy.open()


def test_a_damaged_segment_header_is_refused(
    harness: JournalHarness, tmp_path: Path
) -> None:
    commit(harness, 1)
    path = written(harness)[0][0]
    copy = reopened(harness, tmp_path / "copy")
    overwrite(copy.directory / path.name, 9, b"\xaa")

    with pytest.raises(Corrupt, match=f"{path.name}.*offset 0"):
        copy.open()


def test_a_store_that_refused_to_open_can_be_tried_again(
    harness: JournalHarness, tmp_path: Path
) -> None:
    commit(harness, 5)
    path, offset, _ = written(harness)[2]
    copy = reopened(harness, tmp_path / "copy")
    damaged = copy.directory / path.name
    good = damaged.read_bytes()[offset + 40 : offset + 43]
    overwrite(damaged, offset + 40, b"\xaa\x55\xaa")
    with pytest.raises(Corrupt):
        copy.open()

    overwrite(damaged, offset + 40, good)
    copy.open()

    assert copy.describe() == harness.describe()
    copy.store.close()


# --- versions


@pytest.mark.parametrize(
    ("what", "version"),
    [("SEGMENT", 7), ("FRAME", 7), ("FRAME", 2), ("RECORD", 99), ("RECORD", 4)],
)
def test_an_unknown_version_is_refused_by_name(
    what: str, version: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        module = "records" if what == "RECORD" else "frames"
        patch.setattr(f"felixresp.storage.formats.{module}.{what}_VERSION", version)
        other = JournalHarness(tmp_path / "other", small())
        other.open()
        other.append()
        other.commit()
    copy = reopened(other, tmp_path / "copy")

    with pytest.raises(StoreError, match=f"version {version} is unknown"):
        copy.open()

    other.store.close()


# --- segments


def test_frames_of_an_earlier_life_of_a_segment_are_not_replayed(
    harness: JournalHarness,
) -> None:
    for _ in range(6):
        commit(harness, 70)
        harness.checkpoint()
        commit(harness, 3)
    before = harness.describe()

    found = harness.crash()

    assert harness.describe() == before
    assert found.changes_replayed == 3


def segments(harness: JournalHarness) -> list[Path]:
    return list(harness.directory.glob("journal-*"))


def test_segments_are_recycled(harness: JournalHarness) -> None:
    for _ in range(10):
        commit(harness, 140)
        harness.checkpoint()

    assert len(segments(harness)) <= 6


def test_after_a_burst_what_it_took_is_given_back(tmp_path: Path) -> None:
    harness = JournalHarness(tmp_path, small())
    harness.open()
    while len(segments(harness)) < 12:
        commit(harness, 100)  # never a tick: the checkpoint does not end

    harness.checkpoint()
    harness.checkpoint()
    harness.store.close()

    assert len(segments(harness)) <= 5


class Making(Disk):
    """Counts the segments that are made anew."""

    made = 0

    def rename(self, old: Path, new: Path) -> None:
        self.made += old.name.startswith("filling-")
        super().rename(old, new)


def test_a_steady_load_goes_on_in_the_segments_that_it_has(tmp_path: Path) -> None:
    """From one checkpoint to the next it takes two or three."""
    disk = Making()
    harness = JournalHarness(tmp_path, small(checkpoint_bytes=128 * 1024), disk)
    harness.open()

    while harness.store.statistics.checkpoints < 20:
        harness.append(5, size=2000)
        harness.commit()
        deadline = Deadline()
        while harness.store.saving or harness.store._preallocator.ready < READY_MIN:
            deadline.check()
            harness.tick()
            sleep(0.0005)

    assert disk.made < 10
    harness.store.close()


def test_a_large_frame_gets_a_segment_of_its_own(harness: JournalHarness) -> None:
    commit(harness, 1)
    harness.make_segments()
    harness.append(1, size=200_000)
    harness.commit()
    commit(harness, 1)
    before = harness.describe()
    small_one, large, after = (path for path, _, _ in written(harness))

    harness.crash()

    assert len({small_one, large, after}) == 3
    assert harness.describe() == before


def test_a_file_grows_where_no_segment_is_ready(tmp_path: Path) -> None:
    harness = JournalHarness(tmp_path, small(checkpoint_bytes=2**30), Full())
    harness.open()
    commit(harness, 300)
    before = harness.describe()

    (segment,) = {path for path, _, _ in written(harness)}
    assert segment.stat().st_size > harness.settings.journal_segment_bytes
    harness.crash()
    assert harness.describe() == before
    harness.store.close()


# --- a bad disk


class Full(Disk):
    """No room for segments; what is open can be written."""

    full = True
    error: Exception = OSError(errno.ENOSPC, "No space left on device")

    def pwrite(self, file: int, data: bytes, offset: int) -> int:
        if self.full and len(data) > 60_000:
            raise self.error
        return super().pwrite(file, data, offset)


class Failing(Disk):
    """One call fails once ``failing`` is set."""

    def __init__(self, call: str, code: int = errno.EIO) -> None:
        self.failing = False
        self._code = code
        self._call = call

    def pwrite(self, file: int, data: bytes, offset: int) -> int:
        self._fail("write")
        return super().pwrite(file, data, offset)

    def sync(self, file: int) -> None:
        self._fail("sync")
        super().sync(file)

    def _fail(self, call: str) -> None:
        if self.failing and call == self._call:
            raise OSError(self._code, os.strerror(self._code))


def wait_until(condition: Callable[[], bool], harness: JournalHarness) -> None:
    deadline = Deadline()
    while not condition():
        deadline.check()
        assert harness.store._preallocator._thread.is_alive()
        harness.tick(500)
        sleep(0.001)


@pytest.mark.parametrize("call", ["write", "sync"])
def test_a_failed_commit_ends_it_all(call: str, tmp_path: Path) -> None:
    disk = Failing(call)
    harness = JournalHarness(tmp_path / "data", small(), disk)
    harness.open()
    commit(harness, 2)
    before = harness.describe()
    harness.append()
    disk.failing = True

    with pytest.raises(OSError, match="Input/output error"):
        harness.commit()

    assert harness.durable == [1, 2]
    disk.failing = False
    harness.store.close()
    found = harness._start()
    assert not found.clean
    assert harness.describe()["keys"].keys() == before["keys"].keys()
    harness.store.close()


def test_an_fsync_that_lacks_space_is_not_taken_for_a_full_disk(tmp_path: Path) -> None:
    """The next append syncs a frame that has only begun."""
    disk = Failing("sync", errno.ENOSPC)
    harness = JournalHarness(tmp_path / "data", small(), disk)
    harness.open()
    harness.append()
    assert harness.store.begin(Batch(harness.keyspace.take()))
    harness.append()
    disk.failing = True

    with pytest.raises(OSError, match="fsync failed: No space"):
        harness.commit()

    assert harness.durable == []
    harness.store.close()


@pytest.mark.parametrize("error", [Full.error, MemoryError()])
def test_a_full_disk_takes_no_new_data_until_there_is_room(
    error: Exception, tmp_path: Path
) -> None:
    disk = Full()
    disk.error = error
    harness = JournalHarness(tmp_path, small(), disk)
    harness.open()
    commit(harness, 1)
    wait_until(lambda: not harness.store.writable(), harness)
    commit(harness, 2)

    disk.full = False
    wait_until(harness.store.writable, harness)

    assert harness.durable == [1, 2, 3]
    harness.store.close()


def test_without_syncs_what_a_power_cut_left_ends_at_the_first_gap(
    tmp_path: Path,
) -> None:
    harness = JournalHarness(
        tmp_path / "data", small(durability="none"), Failing("sync")
    )
    harness.open()
    commit(harness, 2)
    before = harness.describe()
    commit(harness, 3)
    path, offset, length = written(harness)[2]
    copy = reopened(harness, tmp_path / "copy")
    overwrite(copy.directory / path.name, offset, bytes(length))

    copy.open()
    assert copy.describe() == before
    commit(copy, 1)
    after = copy.describe()
    copy.crash()
    assert copy.describe() == after
    copy.store.close()
    harness.store.close()


def test_without_syncs_a_commit_does_not_sync(tmp_path: Path) -> None:
    disk = Failing("sync")
    harness = JournalHarness(tmp_path, small(durability="none"), disk)
    harness.open()
    harness.make_segments()
    disk.failing = True

    commit(harness, 3)

    assert harness.durable == [1, 2, 3]
    disk.failing = False
    harness.store.close()


# --- the directory


def test_a_second_owner_is_told_the_first_ones_pid(harness: JournalHarness) -> None:
    second = JournalStore(harness.directory, harness.settings)

    with pytest.raises(Locked, match=f"process {os.getpid()};"):
        second.open(Keyspace(harness.settings))


class Places(Disk):
    """Notes which directories are synced."""

    def __init__(self) -> None:
        self.synced: set[Path] = set()

    def sync_directory(self, path: Path) -> None:
        super().sync_directory(path)
        self.synced.add(path)


def test_every_directory_that_is_made_is_synced_into_its_place(tmp_path: Path) -> None:
    disk = Places()
    harness = JournalHarness(tmp_path / "new" / "data", small(), disk)
    data = harness.directory

    harness.open()

    made = {tmp_path, tmp_path / "new", data.parent, data, data / "lmdb"}
    assert disk.synced == made
    harness.store.close()


def test_a_directory_that_cannot_be_made_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(b"")
    store = JournalStore(tmp_path / "file" / "data", small())

    with pytest.raises(StoreError, match=r"file/data.*--dir"):
        store.open(Keyspace(small()))


# --- every step


class Witness(Disk):
    """Copies the directory before each call: what a kill there would leave."""

    def __init__(self, copies: Path) -> None:
        self.copies = copies
        self.directory: Path | None = None
        # a copy, and the commits before and after it: the filler's thread copies too
        self.seen: list[tuple[Path, int, int]] = []
        self.commits = 0
        self._lock = Lock()

    def pwrite(self, file: int, data: bytes, offset: int) -> int:
        self._copy()
        half = len(data) // 2
        super().pwrite(file, data[:half], offset)
        self._copy()
        return half + super().pwrite(file, data[half:], offset + half)

    def fadvise(self, file: int, offset: int, length: int, advice: int) -> None:
        self._copy()
        super().fadvise(file, offset, length, advice)

    def sync(self, file: int) -> None:
        self._copy()
        super().sync(file)

    def rename(self, old: Path, new: Path) -> None:
        self._copy()
        super().rename(old, new)

    def remove(self, path: Path) -> None:
        self._copy()
        super().remove(path)

    def sync_directory(self, path: Path) -> None:
        self._copy()
        super().sync_directory(path)

    def _copy(self) -> None:
        with self._lock:
            if self.directory is not None:
                path = self.copies / f"{len(self.seen)}"
                before = self.commits
                copy_directory(self.directory, path / "life-0")
                self.seen.append((path, before, self.commits))


def test_a_first_start_that_is_killed_at_any_step_starts_again(tmp_path: Path) -> None:
    disk = Witness(tmp_path / "copies")
    harness = JournalHarness(tmp_path / "data", small(), disk)
    disk.directory = harness.directory
    harness.open()
    disk.directory = None
    harness.store.close()

    assert len(disk.seen) > 5
    for path, _, _ in disk.seen:
        copy = JournalHarness(path, harness.settings)
        assert copy.open().entries == 0
        copy.store.close()


@pytest.mark.slow
@pytest.mark.parametrize("begun", [False, True])
def test_a_kill_at_any_step_loses_nothing_that_was_answered(
    tmp_path: Path, begun: bool
) -> None:
    disk = Witness(tmp_path / "copies")
    settings = small(journal_segment_bytes=4096, checkpoint_bytes=4096)
    harness = JournalHarness(tmp_path / "data", settings, disk)
    harness.open()
    states = [harness.describe()]
    disk.directory = harness.directory
    for _ in range(14):
        harness.append(2)
        batch = Batch(harness.keyspace.take())
        harness.store.submit(None if begun and harness.store.begin(batch) else batch)
        states.append(harness.describe())
        disk.commits += 1
        wait_until(lambda: harness.store._checkpointer._checkpoint is None, harness)
    disk.directory = None
    harness.store.close()

    assert harness.store.statistics.checkpoints >= 2
    assert len(disk.seen) > 40
    for path, before, after in disk.seen:
        copy = JournalHarness(path, settings)
        copy.open()
        assert copy.describe() in states[before : after + 2]
        copy.store.close()
        shutil.rmtree(path)
