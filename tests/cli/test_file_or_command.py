"""A settings file named like a newer command still starts a server."""

from __future__ import annotations

from pathlib import Path

import pytest

from felixresp.cli.file_or_command import is_settings_file
from tests.support import fork_server
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("words", "is_file"),
    [
        ("keys", True),
        ("keys --port 7000", True),
        ("keys --port=7000 --save 60 1", True),
        ("keys --include more.conf", True),
        ("keys more.conf --dir data", True),
        ("keys hooks", False),
        ("keys --paused hooks workers", False),
        ("keys redis://localhost hooks --json", False),
        ("keys --help", False),
        ("test", True),
        ("test --port 7000", True),
        ("test pytest --port 7000", False),
        ("test --group-mode redis -- npm test", False),
        ("test --help", False),
        ("explain", False),
    ],
)
def test_the_file_is_meant_if_the_command_would_be_a_usage_error(
    words, is_file, capsys
):
    name, *argv = words.split()
    assert not is_settings_file(name, argv)

    Path(name).touch()

    assert is_settings_file(name, argv) == is_file
    assert capsys.readouterr() == ("", "")


@pytest.mark.parametrize("name", ["keys", "test"])
def test_a_folder_of_that_name_leaves_the_usage_error(name):
    Path(name).mkdir()

    done = fork_server.run(name)

    assert done.returncode == 2
    assert done.stderr.startswith(f"usage: felixresp {name}")


@pytest.mark.slow
@pytest.mark.parametrize("name", ["keys", "test"])
def test_the_server_starts_and_the_commands_work_beside_the_file(name, tmp_path):
    Path(name).write_text("timeout 77\n")

    with (
        ServerProcess.start(tmp_path, file=Path(name)) as server,
        Wire(server.port) as wire,
    ):
        assert wire.call("CONFIG", "GET", "timeout") == [b"timeout", b"77"]
        wire.call("XGROUP", "CREATE", "hooks", "g", "0", "MKSTREAM")
        wire.call("XGROUP", "CONFIG", "SET", "hooks", "g", "key-field", "customer")

        assert fork_server.run("keys", server.url, "hooks").stdout.startswith("0 keys")
        assert fork_server.run("test", "true").returncode == 0
