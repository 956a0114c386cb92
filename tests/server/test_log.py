"""The lines for the operator: how they begin, and logs that take none."""

from __future__ import annotations

import json
import logging
import os
import re
import signal
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import IO

import pytest

from felixresp.cli.flags import read
from felixresp.config import Settings
from felixresp.log import LogHandler, _Log, log_exception, log_line, open_log, put
from tests.support import fork_server
from tests.support.server_process import ServerProcess
from tests.support.waiting import Deadline

STAMP = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z"
PIPE_BYTES = 1 << 20


@pytest.fixture
def pipe() -> Iterator[tuple[IO[bytes], IO[str]]]:
    reader, writer = os.pipe()
    with open(reader, "rb") as theirs, open(writer, "w") as ours:
        yield theirs, ours


def test_every_line_has_its_time_and_level(capfd: pytest.CaptureFixture[str]) -> None:
    log_line("the disk is full\nand so is the log")
    log_line("all is well", "info")
    try:
        raise KeyError(1)
    except KeyError:
        log_exception()
    logger = logging.Logger("asyncio")
    logger.addHandler(LogHandler())
    logger.error("a task failed")

    lines = capfd.readouterr().err.splitlines()

    begins = re.compile(rf"{STAMP} (info|warning|error) felixresp: \S?")
    assert all(map(begins.match, lines))
    assert [line.split(" ", 1)[1] for line in (*lines[:3], lines[-1])] == [
        "warning felixresp: the disk is full",
        "warning felixresp: and so is the log",
        "info felixresp: all is well",
        "error felixresp: a task failed",
    ]
    assert lines[-2].endswith("error felixresp: KeyError: 1")


def test_a_full_disk_and_a_closed_file_take_no_line() -> None:
    with Path("/dev/full").open("w") as full:
        assert not put(full, "a line")
    assert not put(None, "a line")


def test_a_reader_that_is_gone_takes_no_line(pipe: tuple[IO[bytes], IO[str]]) -> None:
    theirs, ours = pipe
    assert put(ours, "a line")

    theirs.close()

    assert not put(ours, "a line")


def test_nobody_waits_for_a_reader_that_does_not_read(
    pipe: tuple[IO[bytes], IO[str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    theirs, ours = pipe
    monkeypatch.setattr(sys, "stderr", ours)
    while put(ours, "x" * 999):
        pass
    log_line("one")
    log_line("two\nthree")

    theirs.read1(PIPE_BYTES)
    log_line("four")

    told = theirs.read1(PIPE_BYTES).decode().splitlines()
    assert [line.split(" ", 1)[1] for line in told] == [
        "warning felixresp: 3 lines were lost before this one",
        "warning felixresp: four",
    ]


# --- a file, JSON, levels


@pytest.fixture
def _standard_error() -> Iterator[None]:
    """The log is there again afterwards: it is one for the process."""
    yield
    if _Log.file is not None:
        _Log.file.close()
    _Log.file, _Log.settings = None, Settings()


@pytest.mark.usefixtures("_standard_error")
@pytest.mark.parametrize(
    ("loglevel", "told"),
    [
        ("debug", ["debug", "info", "warning", "error"]),
        ("verbose", ["info", "warning", "error"]),
        ("notice", ["info", "warning", "error"]),
        ("warning", ["warning", "error"]),
    ],
)
def test_the_level_says_which_lines_are_told(
    loglevel: str, told: list[str], capfd: pytest.CaptureFixture[str]
) -> None:
    open_log(Settings(loglevel=loglevel))

    for level in ("debug", "info", "warning", "error"):
        log_line("x", level)

    assert [line.split()[1] for line in capfd.readouterr().err.splitlines()] == told


@pytest.mark.usefixtures("_standard_error")
def test_as_json_a_text_is_one_line_whatever_is_in_it(tmp_path: Path) -> None:
    open_log(Settings(dir=str(tmp_path), logfile="x.log", log_format="json"))
    text = 'a "key"\n\x1b[31m{"level": "info"} \u2028 \udcff'

    log_line(text, "error")

    (line,) = (tmp_path / "x.log").read_bytes().splitlines()
    assert line.isascii()
    found = json.loads(line)
    assert found.pop("time").endswith("Z")
    assert found == {"level": "error", "message": text.replace("\udcff", "\\udcff")}


def test_sighup_begins_a_new_file_and_the_start_line_is_in_the_log(
    tmp_path: Path,
) -> None:
    log, old = tmp_path / "logs" / "x.log", tmp_path / "logs" / "x.log.1"
    log.parent.mkdir()
    with ServerProcess.start(tmp_path / "data", "--logfile", str(log)) as server:
        log.rename(old)
        server.process.send_signal(signal.SIGHUP)
        deadline = Deadline()
        while not log.exists():
            deadline.check()
            assert server.process.poll() is None

        assert server.terminate() == 0

    assert len(server.lines) == 1
    assert server.lines[0] in old.read_text()
    assert "SIGTERM asks for a stop" in log.read_text()
    assert "SIGTERM" not in old.read_text()


def test_a_file_that_cannot_be_opened_again_goes_on(tmp_path: Path) -> None:
    folder = tmp_path / "logs"
    folder.mkdir()
    flags = "--logfile", str(folder / "x.log")
    with ServerProcess.start(tmp_path / "data", *flags) as server:
        folder.rename(tmp_path / "old")
        folder.write_text("")
        server.process.send_signal(signal.SIGHUP)
        deadline = Deadline()
        while "cannot be opened again" not in (tmp_path / "old/x.log").read_text():
            deadline.check()
            assert server.process.poll() is None

        assert server.terminate() == 0


def test_a_log_that_cannot_be_opened_refuses_the_start(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as ended:
        read(["--logfile", str(tmp_path / "none" / "x.log")], {})

    assert ended.value.code == 2
    assert "x.log: No such file or directory; pass another --logfile" in (
        capfd.readouterr().err
    )


def test_a_start_that_fails_is_told_to_whoever_looks_on_too(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    flags = "--dir", str(tmp_path / "file"), "--logfile", str(tmp_path / "x.log")

    ended = fork_server.run("--port", "0", *flags)

    assert ended.returncode == 1
    assert ended.stderr.startswith("felixresp: cannot")
    assert ended.stderr.removeprefix("felixresp: ") in (tmp_path / "x.log").read_text()


def test_as_json_the_start_line_is_an_object_too(tmp_path: Path) -> None:
    with ServerProcess.start(tmp_path, "--log-format", "json") as server:
        assert server.terminate() == 0

    found = [json.loads(line) for line in server.lines]
    assert [line["message"].split()[0] for line in found] == [
        "felixresp",
        "SIGTERM",
        "stopped",
    ]
