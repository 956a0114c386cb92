"""A test that lacks a program is skipped with the remedy, and fails in CI."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from tests.support.repository import ROOT

pytestmark = pytest.mark.slow(everywhere=True)

TESTS = """
from tests.support.needs import needs, require

@needs("redis-cli")
def test_marked(): raise SystemError

def test_asking(): require("chromedriver"); raise SystemError

@needs("redis-cli", "chromedriver")
def test_with_two(): raise SystemError

@needs("present")
def test_that_runs(): require("present")
"""
MODULE = "import pytest; pytest.importorskip('no_such_module')"


@pytest.mark.parametrize(
    ("options", "status", "summary"),
    [
        ([], 0, "1 passed, 4 skipped"),
        (["--no-skips"], 1, "1 failed, 1 passed, 3 errors"),
    ],
)
def test_a_skip_names_the_package_and_fails_in_ci(tmp_path, options, status, summary):
    (tmp_path / "test_some.py").write_text(TESTS)
    (tmp_path / "test_module.py").write_text(MODULE)
    (tmp_path / "present").touch(0o755)
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-p",
        "tests.support.skips",
        *options,
    ]

    done = subprocess.run(
        [*command, "--continue-on-collection-errors"],
        cwd=tmp_path,
        env={
            **os.environ,
            "PATH": str(tmp_path),
            "PYTHONPATH": str(ROOT),
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        },
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )

    assert done.returncode == status, done.stdout
    assert summary in done.stdout
    if options:
        assert "needs redis-cli: apt-get install redis-tools" in done.stdout
        assert "needs chromedriver: apt-get install chromium-driver" in done.stdout
    else:
        other, programs, command, _ = done.stdout.splitlines()[-4:]
        assert "no_such_module" in other
        assert programs == "Skipped for lack of redis-cli (2), chromedriver (2):"
        assert command == "  apt-get install chromium-driver redis-tools"
