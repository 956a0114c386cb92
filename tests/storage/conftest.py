"""An empty store, and for each test its own copies of the sample stores."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.storage.harness import JournalHarness, small
from tests.storage.repair.samples import make_samples


@pytest.fixture
def harness(tmp_path: Path) -> Iterator[JournalHarness]:
    """It makes no checkpoint unless a test asks for one."""
    harness = JournalHarness(tmp_path / "data", small(checkpoint_bytes=2**30))
    harness.open()
    yield harness
    harness.store.close()


@pytest.fixture(scope="session")
def samples(tmp_path_factory: pytest.TempPathFactory) -> Path:
    root = tmp_path_factory.mktemp("samples")
    make_samples(root)
    return root


@pytest.fixture
def stopped(samples: Path, tmp_path: Path) -> Path:
    return shutil.copytree(samples / "stopped", tmp_path / "data")


@pytest.fixture
def killed(samples: Path, tmp_path: Path) -> Path:
    return shutil.copytree(samples / "killed", tmp_path / "data")
