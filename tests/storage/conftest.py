"""A store that makes no checkpoint unless a test asks for one."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.storage.harness import JournalHarness, small


@pytest.fixture
def harness(tmp_path: Path) -> Iterator[JournalHarness]:
    harness = JournalHarness(tmp_path / "data", small(checkpoint_bytes=2**30))
    harness.open()
    yield harness
    harness.store.close()
