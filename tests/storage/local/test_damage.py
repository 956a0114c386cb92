"""A flipped bit in the journal, wherever it is: refused by name, or of no effect."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from felixresp.storage.base import StoreError
from felixresp.storage.formats.frames import BLOCK_BYTES, segment_numbers, segment_path
from tests.storage.harness import JournalHarness, small
from tests.support.snapshots import copy_directory

FRAMES = 5
STEP = 37  # every so many bytes, so that each field of each block is met


@pytest.mark.slow
def test_a_flipped_bit_anywhere_in_the_journal_is_refused_or_changes_nothing(
    tmp_path: Path,
) -> None:
    settings = small(checkpoint_bytes=2**30, journal_segment_bytes=4096)
    harness = JournalHarness(tmp_path / "harness", settings)
    harness.open()
    for _ in range(FRAMES):
        harness.append(2)
        harness.poll(1)
        harness.commit()
    state = harness.describe()
    crashed, position = tmp_path / "crashed", harness.store._writer.position
    copy_directory(harness.directory, crashed)
    harness.store.close()
    outcomes = Counter[str]()

    for number in segment_numbers(crashed)[: position.segment]:
        path = segment_path(crashed, number)
        data = path.read_bytes()
        for at in range(0, min(len(data), (FRAMES + 2) * BLOCK_BYTES), STEP):
            copy = JournalHarness(tmp_path / "copy", settings)
            shutil.copytree(crashed, copy.directory)
            flipped = bytes((*data[:at], data[at] ^ 1 << at % 8, *data[at + 1 :]))
            (copy.directory / path.name).write_bytes(flipped)
            outcomes[opened(copy, state)] += 1
            shutil.rmtree(tmp_path / "copy")

    assert outcomes.keys() == {"refused", "whole"}


def opened(copy: JournalHarness, state: dict[str, Any]) -> str:
    """What came of it."""
    try:
        copy.open()
    except StoreError as refusal:
        named = re.search(
            r"journal-\d{16}.* damaged.*: .*restore a backup", str(refusal)
        )
        return "refused" if named else str(refusal)
    found = copy.describe()
    copy.store.close()
    return "whole" if found == state else "less"


def test_a_segment_may_be_the_last_thing_that_is_mapped(tmp_path: Path) -> None:
    """A read past the end would crash the process, so the test starts its own."""
    segment = tmp_path / "segment"
    segment.write_bytes(bytes(64 * 1024))
    program = f"""
from mmap import ACCESS_READ, mmap
from felixresp.storage.formats.frames import find_frame
with open({str(segment)!r}, "rb") as file:
    for _ in range(50):
        above, data = (mmap(file.fileno(), 0, access=ACCESS_READ) for _ in range(2))
        above.close()
        assert find_frame(data, 512, b"salt", 1) is None
"""

    done = subprocess.run([sys.executable, "-c", program], check=False)

    assert done.returncode == 0
