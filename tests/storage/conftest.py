"""A store that makes no checkpoint unless a test asks for one."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.storage.harness import JournalHouse, small


@pytest.fixture
def house(tmp_path: Path) -> Iterator[JournalHouse]:
    house = JournalHouse(tmp_path / "data", small(checkpoint_bytes=2**30))
    house.open()
    yield house
    house.store.close()
