"""The core is compiled again if anything has changed, and only then."""

from __future__ import annotations

import os
import shutil
import sys
from pathlib import Path

import pytest

from core_build import cache
from core_build.install import REASON_FILE, requirements
from tests.core_build.checkout import LIBRARIES

pytestmark = pytest.mark.slow(everywhere=True)


def test_unchanged_sources_need_neither_a_compiler_nor_mypy(checkout):
    assert requirements()
    assert checkout.build()
    os.utime("felixresp/hot.py", (0, 0))

    assert requirements() == []
    assert checkout.build() == []
    assert checkout.libraries() == LIBRARIES
    assert checkout.build(force=True)


def test_plain_python_and_the_core_replace_each_other(checkout, monkeypatch):
    checkout.build()
    checkout.write(next(Path().glob("*.so")).name.replace("__mypyc", "/deleted"), "")

    monkeypatch.setenv("FELIX_CORE", "python")
    assert checkout.build() == []
    assert checkout.libraries() == []

    monkeypatch.delenv("FELIX_CORE")
    assert checkout.build() == []
    assert checkout.libraries() == LIBRARIES
    assert not REASON_FILE.exists()


@pytest.mark.parametrize(
    "file",
    [
        "core_build/toolchain.py",
        "felixresp/cold.py",
        "felixresp/compiled.txt",
        "felixresp/hot.py",
        "felixresp/lua/new.h",
        "felixresp/native.c",
        "felixresp/native.pyi",
        "tools/mypy-99.dist-info/METADATA",
    ],
)
def test_a_changed_file_rebuilds_everything(checkout, file):
    calls = checkout.build()

    checkout.write(file, "Name: mypy\nVersion: 99\n")

    assert sorted(checkout.build()) == sorted(calls)


@pytest.mark.parametrize("name", ["CC", "CFLAGS", "CPPFLAGS", "LDFLAGS"])
def test_a_changed_flag_reaches_the_compiler(checkout, monkeypatch, name):
    checkout.build()

    monkeypatch.setenv(name, f"{os.environ.get(name, '')} -new-flag")

    assert "-new-flag" in checkout.build()[-1]


def test_another_python_or_an_upgraded_compiler_rebuilds(checkout, monkeypatch):
    monkeypatch.setattr(shutil, "which", lambda _: "tools/cc")
    checkout.build()

    monkeypatch.setattr(sys, "version", "another")
    assert checkout.build()

    os.utime("tools/cc", (0, 0))
    assert checkout.build()


def test_a_damaged_or_deleted_library_rebuilds(checkout):
    checkout.build()

    cache.libraries()[0].write_text("")
    assert checkout.build()

    cache.libraries()[0].unlink()
    assert checkout.build()


def test_an_interrupted_build_is_not_reused(checkout):
    checkout.build()

    with pytest.raises(KeyboardInterrupt), cache.rebuilding():
        raise KeyboardInterrupt

    assert not cache.is_current()


def test_a_build_during_which_a_source_changed_is_not_reused(checkout):
    checkout.write("tools/cc_hook", "echo edited > felixresp/hot.py")
    checkout.build()
    assert not cache.is_current()

    checkout.write("felixresp/hot.py", "")
    assert not cache.is_current()


def test_a_profile_is_kept_for_its_use_and_that_build_is_not(checkout, monkeypatch):
    profile = cache.WORK / "0.gcda"
    monkeypatch.setenv("FELIX_PROFILE", "make")
    assert "-fprofile-generate" in checkout.build()[-1]
    profile.touch()

    monkeypatch.setenv("FELIX_PROFILE", "use")
    assert "-fprofile-use" in checkout.build()[-1]
    assert profile.exists()
    assert not cache.is_current()

    monkeypatch.delenv("FELIX_PROFILE")
    assert not cache.is_current()
