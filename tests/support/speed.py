"""A pytest plugin that keeps the run short. CONTRIBUTING.md has the rules for tests."""

from __future__ import annotations

import atexit
import gc
import os
import shutil
import sys
import tempfile
from contextlib import suppress
from importlib import import_module
from pathlib import Path

import pytest

from core_build.machine import parallel_jobs
from tests.support.repository import ROOT
from tests.support.server_process import SETTINGS, ServerProcess

_IN_MEMORY = "/dev/shm"
_FREE_BYTES_MIN = 4 << 30
_FREEZE, _UNFREEZE = gc.freeze, gc.unfreeze


def pytest_configure() -> None:
    # The tests start thousands of servers. Each would zero 128 MiB ahead of its
    # journal, import everything anew, and compile it too where no bytecode is written.
    SETTINGS["FELIX_JOURNAL_SEGMENT_BYTES"] = "1mb"
    ServerProcess.forks = True
    sys.dont_write_bytecode = False
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    if "TMPDIR" not in os.environ and _has_room_in_memory():
        # An fsync is free there, and a killed process leaves what it would on a disk.
        folder = tempfile.tempdir = tempfile.mkdtemp(dir=_IN_MEMORY)
        os.environ["TMPDIR"] = folder
        Path(folder).chmod(0o1777)  # PostgreSQL runs as another user.
        atexit.register(shutil.rmtree, folder, ignore_errors=True)  # After its users.


def _has_room_in_memory() -> bool:
    if not os.access(_IN_MEMORY, os.W_OK):
        return False
    found = os.statvfs(_IN_MEMORY)
    is_large = found.f_bavail * found.f_frsize >= _FREE_BYTES_MIN
    return is_large and not found.f_flag & os.ST_NOEXEC


@pytest.hookimpl(optionalhook=True, tryfirst=True)
def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    """Slow tests wait more than they compute. For the quick ones, a third worker on a
    core costs more to start than it saves. Affinity and quotas count."""
    per_core = 2 if config.getoption("markexpr") == "not slow" else 3
    return min(per_core * parallel_jobs(), 16)


@pytest.hookimpl(wrapper=True)
def pytest_collection(session: pytest.Session):
    gc.disable()
    if worker := getattr(session.config, "workerinput", None):
        _compile_a_share(session.config, worker)
    try:
        return (yield)
    finally:
        _keep_frozen()
        gc.set_threshold(5000)  # As in a server. Most objects die with their test.
        gc.enable()


def pytest_itemcollected(item: pytest.Item) -> None:
    """Add the marks by which CI selects tests: tox.ini says what each means."""
    if item.get_closest_marker("long"):
        item.add_marker("slow")
    slow_marks = list(item.iter_markers("slow"))
    if not all(mark.kwargs.get("everywhere") for mark in slow_marks):
        return
    if "postgresql" in item.fixturenames:
        item.add_marker("slow")
        item.add_marker("postgresql")
    elif slow_marks:
        item.add_marker("everywhere")


def pytest_runtest_logfinish() -> None:
    if gc.unfreeze is _UNFREEZE:
        _keep_frozen()


def _keep_frozen() -> None:
    """Or each full collection would visit all tests and modules, for half a second.

    A server that reloads its data unfreezes everything. That has an effect only in a
    test that has frozen something.
    """

    def freeze() -> None:
        gc.unfreeze = _UNFREEZE
        _FREEZE()

    _FREEZE()
    gc.freeze, gc.unfreeze = freeze, lambda: None


def _compile_a_share(config: pytest.Config, worker: dict) -> None:
    """In a fresh checkout every worker would rewrite the asserts of every file."""
    if config.args_source == config.ArgsSource.TESTPATHS:
        files = sorted((ROOT / "tests").rglob("test_*.py"))
        number = int(worker["workerid"].removeprefix("gw"))
        for file in files[number :: worker["workercount"]]:
            with suppress(Exception, pytest.skip.Exception):  # Collection reports it.
                import_module(".".join(file.relative_to(ROOT).with_suffix("").parts))
