"""The marks by which CI selects tests."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.support.repository import ROOT

TESTS = """
import pytest

@pytest.fixture
def postgresql(): pass

def test_quick(): pass

def test_database(postgresql): pass

@pytest.mark.long
def test_long(): pass

@pytest.mark.slow(everywhere=True)
class TestCostly:
    def test_costly(self): pass

    def test_costly_database(self, postgresql): pass

    @pytest.mark.slow
    def test_slow(self, postgresql): pass
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("marks", "names"),
    [
        ("not slow", "quick"),
        ("everywhere", "costly"),
        ("postgresql", "database costly_database"),
        ("not long", "quick database costly costly_database slow"),
        ("slow", "database long costly costly_database slow"),
    ],
)
def test_a_mark_selects_its_tests(marks, names, tmp_path):
    (tmp_path / "test_some.py").write_text(TESTS)
    options = "-c", "tox.ini", "-p", "tests.support.speed", "--collect-only", "-q"
    command = sys.executable, "-m", "pytest", *options, "-m", marks, tmp_path

    said = subprocess.check_output(command, cwd=ROOT, text=True, timeout=120)

    found = [line.split("::test_")[1] for line in said.splitlines() if "::" in line]
    assert found == names.split()
