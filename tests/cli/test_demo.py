"""The demo is a test of its own: it ends with 0 only when all of it happened."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.repository import ROOT


@pytest.mark.slow
def test_the_demo_shows_the_main_job(tmp_path: Path) -> None:
    """In a project whose modules have the names of those that the demo needs."""
    for name in ("queue", "socket", "lmdb"):
        (tmp_path / f"{name}.py").touch()
    command = [sys.executable, "-P", "-m", "felixresp", "--demo"]

    shown = subprocess.run(
        command,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
    )

    assert shown.returncode == 0, shown.stdout + shown.stderr
    assert "SIGKILL to alice" in shown.stdout
    assert "XDLQ REDRIVE" in shown.stdout
    assert shown.stderr == ""
