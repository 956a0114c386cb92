"""Files that are gone or cut: the start names them and says what to do."""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from felixresp.storage.base import Corrupt
from felixresp.storage.formats.frames import segment_numbers, segment_path
from felixresp.storage.local.segments import READY_MIN
from tests.crash.damages import cut
from tests.storage.harness import JournalHarness, small
from tests.storage.local.test_journal import (
    Full,
    commit,
    fill_segments,
    note,
    overwrite,
    reopened,
    wait_until,
    written,
)

pytestmark = pytest.mark.slow(everywhere=True)

NEXT = "put the file back or restore a backup"


def refusal(harness: JournalHarness) -> str:
    """The same one twice: nothing that the first start did hides the loss."""
    said = []
    for _ in range(2):
        with pytest.raises(Corrupt) as refused:
            harness.open()
        said.append(str(refused.value))
    assert said[0] == said[1]
    assert NEXT in said[0]
    return said[0]


# --- the database


def without_folder(database: Path) -> None:
    shutil.rmtree(database.parent)


def emptied(database: Path) -> None:
    cut(database, 0)


@pytest.mark.parametrize("lose", [Path.unlink, without_folder, emptied])
@pytest.mark.parametrize("noted", [True, False])  # Older releases leave no note.
@pytest.mark.parametrize("stops", [0, 1, 2])
def test_a_database_that_is_gone_is_missed(
    lose: Callable[[Path], None],
    noted: bool,
    stops: int,
    harness: JournalHarness,
    tmp_path: Path,
) -> None:
    commit(harness, 3)
    for _ in range(stops):
        harness.stop()
    harness.make_segments()
    copy = reopened(harness, tmp_path / "copy")
    database = copy.directory / "lmdb" / "data.mdb"
    lose(database)
    if not noted:
        note(copy).unlink()

    assert refusal(copy).startswith(f"{database} is missing or empty")

    shutil.rmtree(database.parent, ignore_errors=True)
    shutil.copytree(harness.directory / "lmdb", database.parent)
    copy.open()
    assert copy.describe() == harness.describe()
    copy.store.close()


# --- the journal


def used(harness: JournalHarness) -> list[Path]:
    return sorted({path for path, _, _ in written(harness)})


@pytest.mark.parametrize("later", [True, False])
def test_the_newest_used_segment_is_missed(
    later: bool, harness: JournalHarness, tmp_path: Path
) -> None:
    """Whether empty ones that were made ahead follow it, or nothing at all."""
    fill_segments(harness)
    copy = reopened(harness, tmp_path / "copy")
    newest = copy.directory / used(harness)[-1].name
    for path in copy.directory.glob("journal-*"):
        if path == newest or (path > newest and not later):
            path.unlink()

    assert refusal(copy).startswith(f"{newest} is missing")


def test_a_segment_with_frames_behind_it_is_missed(
    harness: JournalHarness, tmp_path: Path
) -> None:
    fill_segments(harness)
    for path in used(harness)[:-1]:
        copy = reopened(harness, tmp_path / "copy")
        missing = copy.directory / path.name
        missing.unlink()

        assert refusal(copy).startswith(f"{missing} is missing")


def zeroed(path: Path, end: int) -> None:
    overwrite(path, end, bytes(path.stat().st_size - end))


@pytest.mark.parametrize("lose", [cut, zeroed])
@pytest.mark.parametrize("lost_bytes", [1, 512, 4096])
def test_an_end_that_is_cut_off_is_missed(
    lose: Callable[[Path, int], None],
    lost_bytes: int,
    harness: JournalHarness,
    tmp_path: Path,
) -> None:
    frames = end = 0
    while end < 2 * lost_bytes:  # It may just have gone on in another segment.
        commit(harness, 1)
        frames += 1
        path, offset, length = written(harness)[-1]
        end = offset + length
    copy = reopened(harness, tmp_path / "copy")
    lose(copy.directory / path.name, end - lost_bytes)

    said = refusal(copy)

    assert re.match(rf"{copy.directory / path.name} is cut off .* offset \d+, ", said)
    assert f"to {frames}:" in said


def test_what_is_left_opens_without_the_note(
    harness: JournalHarness, tmp_path: Path
) -> None:
    commit(harness, 4)
    before = harness.describe()
    commit(harness, 1)
    path, offset, _ = written(harness)[-1]
    copy = reopened(harness, tmp_path / "copy")
    cut(copy.directory / path.name, offset)
    assert f"remove {note(copy)};" in refusal(copy)

    note(copy).unlink()
    copy.open()

    assert copy.describe() == before
    copy.store.close()


@pytest.mark.parametrize("all_of_it", [True, False])
def test_after_a_clean_stop_nothing_is_lost_with_the_journal(
    all_of_it: bool, harness: JournalHarness
) -> None:
    commit(harness, 3)
    before = harness.describe()
    harness.store.close()
    numbers = segment_numbers(harness.directory)
    for number in numbers if all_of_it else numbers[:2]:
        segment_path(harness.directory, number).unlink()

    assert harness._start().clean

    assert harness.describe() == before


def test_a_database_older_than_the_journal_is_refused(
    harness: JournalHarness, tmp_path: Path
) -> None:
    """Its own stop was clean, but the journal went on."""
    commit(harness, 3)
    harness.stop()
    harness.store.close()
    shutil.copytree(harness.directory / "lmdb", tmp_path / "old")
    harness._start()
    commit(harness, 3)
    harness.stop()
    harness.store.close()
    copy = reopened(harness, tmp_path / "copy")
    shutil.rmtree(copy.directory / "lmdb")
    shutil.copytree(tmp_path / "old", copy.directory / "lmdb")

    said = refusal(copy)
    assert "is missing" in said
    assert "or lmdb/data.mdb is an older one" in said


def test_a_segment_that_could_not_be_made_leaves_no_gap(tmp_path: Path) -> None:
    disk = Full()
    harness = JournalHarness(tmp_path, small(), disk)
    harness.open()
    commit(harness, 1)
    wait_until(lambda: not harness.store.writable(), harness)
    disk.full = False
    wait_until(lambda: harness.store._preallocator.ready >= READY_MIN, harness)

    numbers = segment_numbers(harness.directory)

    assert numbers == list(range(numbers[0], numbers[0] + len(numbers)))
    harness.store.close()
