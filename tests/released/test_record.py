"""The command that records a release."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from tests.released.record.__main__ import parse
from tests.released.record.public import drop_internal_names, is_public
from tests.released.record.stores import WRITERS
from tests.released.test_data import (
    HERE,
    check_that_it_opens_whole,
    expected_lines,
    load,
)
from tests.released.test_unfinished import up_to
from tests.released.versions import version_of
from tests.support.needs import require
from tests.support.repository import ROOT
from tests.support.server_process import START_TIMEOUT_S
from tests.support.waiting import until

STORE = "killed.tar.gz"


@pytest.fixture(scope="module")
def version() -> str:
    require("git")
    return version_of("HEAD") or pytest.skip("needs a git clone")


@contextmanager
def recording(version: str, folder: Path):
    """The command's temporary files are beside the folder."""
    command = sys.executable, "-m", "tests.released.record", version
    env = os.environ | {"TMPDIR": str(folder.parent)}
    with subprocess.Popen(
        [*command, "--only", STORE, "--output", folder], cwd=ROOT, env=env
    ) as process:
        try:
            yield process
        finally:
            process.terminate()


def processes_in(directory: Path) -> list[str]:
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (process / "cwd").readlink().is_relative_to(directory):
                found.append(process.name)
    return found


@pytest.mark.long
def test_a_recorded_store_opens_whole(version, tmp_path):
    store = tmp_path / version / STORE
    with recording(version, store.parent) as process:
        assert process.wait(3 * START_TIMEOUT_S) == 0

    assert os.listdir(tmp_path) == [version]
    assert {"GET plain = b'value'", "saved-redriven delivers [b'2-0']"} < set(
        expected_lines(store)
    )
    assert "saved-rules delivers [b'3-0', b'4-0']" in expected_lines(store)
    assert "crowd delivers [b'2-0', b'3-0', b'4-0']" in expected_lines(store)
    users = re.findall(r"user (\w+) on", "\n".join(expected_lines(store)))
    assert users == ["default", "later", "shop", "worker"]
    check_that_it_opens_whole(store, tmp_path, load(store, tmp_path, ""))


@pytest.mark.long
def test_an_interrupted_run_leaves_no_files_and_no_processes(version, tmp_path):
    with recording(version, tmp_path / version) as process:
        until(lambda: any(tmp_path.glob("*/*/lmdb")))
        assert processes_in(tmp_path)
        process.terminate()
        assert process.wait(START_TIMEOUT_S) == 128 + signal.SIGTERM

    assert os.listdir(tmp_path) == []
    until(lambda: not processes_in(tmp_path))


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        ("0.6.0", "exists"),
        ("../0.0.0", "three numbers"),
        ("0.0.0", "HEAD is version {version}, not 0.0.0"),
        ("0.0.0 --commit nowhere", "no commit nowhere"),
        ("0.0.0 --only clean.tar.gz", "--only needs --output"),
        ("{version} --output {empty}/a/b", "cannot write"),
        ("{version} --output {empty}/a", "needs initdb"),
    ],
)
def test_it_refuses(words, reason, version, tmp_path, capsys):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            "tests.released.record.__main__.missing",
            lambda *names: "needs initdb" if "initdb" in names else "",
        )
        with pytest.raises(SystemExit, match="2"):
            parse(
                [word.format(version=version, empty=tmp_path) for word in words.split()]
            )

    assert reason.format(version=version) in capsys.readouterr().err


@pytest.mark.parametrize(
    ("public", "internal"),
    [
        ("python tasks.App.close", "python tasks.App.find_task"),
        ("python tasks.Message.headers", "python tasks.JobStatus.upper"),
        ("python tasks.Backoff factor", "python tasks.Job app"),
        ("python tasks.App.__init__ url", "python tasks.Job.__init__"),
        ("flag --port", "python tasks.App.close self at 0"),
    ],
)
def test_a_release_promises_no_internal_python_names(public, internal):
    assert is_public(public)
    assert not is_public(internal)


def test_the_recorded_interface_loses_its_internal_names(tmp_path):
    file = tmp_path / "interface.txt"
    file.write_text("flag --port\npython tasks.App.find_task\n")

    drop_internal_names(file)

    assert file.read_text() == "flag --port\n"


def test_every_kind_of_released_store_has_a_writer():
    endings = "tar.gz", "backup", "sql.gz"
    stores = {path.name for ending in endings for path in HERE.glob(f"*/*.{ending}")}

    assert stores <= WRITERS.keys()


def test_a_release_that_adds_no_jobs_has_those_of_the_earlier_ones():
    assert up_to("0.10.0", {"0.9.0": ["earlier"], "0.11.0": ["later"]}) == ["earlier"]
