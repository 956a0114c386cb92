"""A build without the core records why, and --version tells it."""

from __future__ import annotations

import sys
from pathlib import Path
from runpy import run_path

import pytest

from core_build import cache, toolchain
from core_build.install import requirements
from felixresp import __version__, build_info
from felixresp.cli.flags import read

pytestmark = pytest.mark.slow(everywhere=True)

KILLED = "was killed or ran out of memory.\nTo get it, give the build 1 GB"


@pytest.mark.parametrize(
    ("tool", "hook", "told"),
    [
        ("cc", "kill -9 $$", f"the C compiler {KILLED}"),
        ("cc", "echo Killed signal terminated program cc1; exit 1", KILLED),
        ("cc", "echo cc1: out of memory allocating 8 bytes; exit 1", KILLED),
        ("cc", "echo a.c: error: no; exit 1", "compiler failed: a.c: error: no."),
        ("cc", "case $* in *hot*.so) exit 3; esac", "linker failed: exit status 3"),
        ("mypyc", "import os; os.kill(os.getpid(), 9)", f"mypyc {KILLED}"),
        ("mypyc", "raise MemoryError", f"mypyc {KILLED}"),
        ("mypyc", "import absent", "mypyc failed: ModuleNotFoundError"),
    ],
)
def test_a_failed_build_leaves_only_its_reason(checkout, tool, hook, told):
    checkout.build()
    checkout.write(f"tools/{tool}_hook", hook)

    checkout.build(force=True)

    assert told in checkout.explanation()
    assert checkout.libraries() == []
    assert not cache.is_current()


def test_a_skipped_build_says_why(checkout, monkeypatch):
    def explanation():
        assert requirements() == []
        assert checkout.build() == []
        return checkout.explanation()

    assert "runs from its sources" in checkout.explanation()
    monkeypatch.setattr(toolchain, "python_header", lambda: Path("absent.h"))
    assert "Python's headers" in explanation()
    monkeypatch.setenv("CC", "absent-cc")
    assert "no C compiler (absent-cc)" in explanation()
    monkeypatch.setenv("FELIX_CORE", "python")
    assert "installed with FELIX_CORE=python" in explanation()
    monkeypatch.setattr(sys, "platform", "darwin")
    assert "needs Linux" in explanation()
    monkeypatch.setenv("FELIX_PLAIN_WHEEL", "1")
    assert "this is the plain wheel" in explanation()
    monkeypatch.setattr(sys, "platform", "linux")
    start_line = run_path("felixresp/build_info.py")["name_and_remedy"]()
    assert start_line.endswith("for the compiled core: see felixresp --version")


def test_a_typo_in_felix_core_is_refused(checkout, monkeypatch):
    monkeypatch.setenv("FELIX_CORE", "pyhton")

    with pytest.raises(SystemExit, match="set it to python or compiled"):
        checkout.build()


@pytest.mark.parametrize("compiler", ["absent-cc", "false"])
def test_the_build_fails_if_the_core_is_required(checkout, monkeypatch, compiler):
    monkeypatch.setenv("FELIX_CORE", "compiled")
    monkeypatch.setenv("CC", compiler)

    with pytest.raises(SystemExit, match="C compiler"):
        checkout.build()


def test_the_version_stays_one_line_and_the_reason_goes_to_stderr(capsys):
    with pytest.raises(SystemExit) as ended:
        read(["--version"], {})

    printed = capsys.readouterr()
    assert ended.value.code == 0
    assert printed.out == f"felixresp {__version__}, {build_info.NAME}\n"
    if build_info.COMPILED:
        assert printed.err == ""
    else:
        assert printed.err.startswith("No compiled core: ")
