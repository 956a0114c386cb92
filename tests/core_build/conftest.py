from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tests.core_build.checkout import Checkout
from tests.support.needs import require


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Checkout:
    require("Python.h")
    monkeypatch.chdir(tmp_path)
    for name in ("FELIX_CORE", "FELIX_PROFILE", "LDSHARED"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("CC", "sh tools/cc")  # /dev/shm may not allow execution.
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "tools"), prepend=":")
    monkeypatch.setattr(sys, "path", [str(tmp_path / "tools"), *sys.path])
    return Checkout()
