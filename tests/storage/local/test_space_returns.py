"""Once the disk has space again, no earlier failure keeps the store from writing."""

from __future__ import annotations

import errno
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from threading import current_thread
from time import sleep
from unittest.mock import Mock

import pytest

from felixresp.storage.local.disk import Disk
from tests.storage.harness import JournalHarness, small
from tests.storage.local.test_journal import Full
from tests.support.waiting import Deadline


def until(condition: Callable[[], object]) -> None:
    """Without ticks, so that no retry becomes due."""
    deadline = Deadline()
    while not condition():
        deadline.check()
        sleep(0.001)


def with_an_entry(tmp_path: Path, disk: Disk) -> JournalHarness:
    """Preallocation begins with its first tick."""
    harness = JournalHarness(tmp_path, small(), disk)
    harness.open()
    harness.append()
    harness.commit()
    return harness


@pytest.mark.parametrize("wait", [True, False], ids=["SAVE", "BGSAVE"])
def test_preallocation_that_gave_way_to_a_checkpoint_has_not_failed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, wait: bool
) -> None:
    disk = Disk()
    with closing(with_an_entry(tmp_path, disk)) as harness:
        store = harness.store
        preallocator, write = store._preallocator, disk.write

        def write_late(file: int, data: bytes, offset: int) -> None:
            if current_thread() is preallocator._thread and not preallocator.paused:
                until(lambda: preallocator._aborted)
            write(file, data, offset)

        with monkeypatch.context() as patch:
            no_space = Mock(side_effect=OSError(errno.ENOSPC, "No space left"))
            patch.setattr("felixresp.storage.formats.records.encode_node", no_space)
            patch.setattr(disk, "write", write_late)
            harness.tick()
            assert not store.checkpoint(wait=True)
            assert not store.writable()

        assert store.checkpoint(wait=wait)
        store._checkpointer.finish()

        assert store.write_error() == ""
        harness.make_segments()


def test_a_save_finds_out_whether_segments_fit_again(tmp_path: Path) -> None:
    disk = Full()
    with closing(with_an_entry(tmp_path, disk)) as harness:
        store = harness.store
        harness.tick()
        # The tick itself collects the results that come quickly.
        preallocator = store._preallocator
        until(lambda: preallocator._results.qsize() == preallocator._in_progress)
        assert store.checkpoint(wait=True)
        assert store.write_error().startswith("no segment")

        disk.full = False

        assert store.checkpoint(wait=True)
        assert store.write_error() == ""


def test_the_first_segment_that_fits_ends_the_refusal(tmp_path: Path) -> None:
    disk = Full()
    with closing(with_an_entry(tmp_path, disk)) as harness:
        preallocator = harness.store._preallocator
        results = preallocator._results
        preallocator.tick(0)
        until(lambda: results.qsize() == 2)
        preallocator.tick(0)
        assert not harness.store.writable()

        disk.full = False
        preallocator.tick(1000)
        first, second = results.get(timeout=10), results.get(timeout=10)
        results.put(first)
        is_writable = harness.store.writable()
        results.put(second)

        assert is_writable
