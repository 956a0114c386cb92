"""Other users of the machine cannot read what felixresp writes."""

from __future__ import annotations

import os
import stat
import subprocess
from pathlib import Path
from unittest.mock import Mock

import pytest

from felixresp.commands.error_texts import CommandError
from felixresp.config import Settings
from felixresp.server.config_files.acl_file import users_of
from felixresp.server.config_files.settings_rewrite import rewrite
from felixresp.storage.local.permissions import make_store_private
from tests.shards.nodes import Node
from tests.support.fork_server import FELIXRESP
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire

NO_UMASK = "sh", "-c", 'umask 0 && exec "$@"', "sh"
# The mode of an existing folder, and what the group may do with a new file in it.
FOLDERS = [(0o700, 0), (0o755, 0), (0o775, 0), (0o750, 0o060), (0o2775, 0o060)]


def mode_of(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


def access(*tops: Path) -> set[int]:
    """What the group and others may read and write, in these files and folders."""
    paths = [path for top in tops for path in (top, *top.rglob("*"))]
    return {mode_of(path) & 0o067 for path in paths}


def publish(top: Path) -> None:
    for path in (top, *top.rglob("*")):
        path.chmod(mode_of(path) | (0o055 if path.is_dir() else 0o044))


def tool(*words: object) -> None:
    command = [*NO_UMASK, *FELIXRESP, *map(str, words)]
    subprocess.run(command, check=True, capture_output=True, timeout=100)


def fill(server) -> None:
    with Wire(server.port) as wire:
        wire.call("XADD", "mail", "*", "link", "secret")
        wire.call("ACL", "SETUSER", "worker", "on", ">secret")


@pytest.mark.parametrize("shards", [0, pytest.param(2, marks=pytest.mark.slow)])
@pytest.mark.parametrize(("folder_mode", "group"), FOLDERS)
def test_a_new_store_and_its_backup_are_private(tmp_path, shards, folder_mode, group):
    tmp_path.chmod(folder_mode)
    with Node(tmp_path / "data", shards, wrapper=NO_UMASK) as node:
        fill(node)
        tool("backup", node.url, tmp_path / "backup")

    assert access(tmp_path / "data", tmp_path / "backup") == {group}


@pytest.mark.slow
@pytest.mark.parametrize(("folder_mode", "group"), [(0o755, 0), (0o2775, 0o060)])
def test_the_output_of_the_tools_is_private(tmp_path, folder_mode, group):
    tmp_path.chmod(folder_mode)
    data, backup, restored, moved = (tmp_path / name for name in "dbrm")
    with ServerProcess.start(data, "--logfile=log", wrapper=NO_UMASK) as server:
        fill(server)
        tool("backup", server.url, backup)

    tool("restore", backup, restored)
    tool("move", data, moved)
    tool("shards", "grow", moved, 2)

    assert access(restored, moved) == {group}
    assert mode_of(data) & 0o067 == group  # The log has created this folder.


def test_a_repair_leaves_nothing_public(tmp_path):
    with ServerProcess.start(tmp_path) as server:
        fill(server)
    (tmp_path / "lmdb" / "data.mdb").unlink()
    publish(tmp_path)

    tool("repair", tmp_path, "--yes")

    assert (tmp_path / "damaged-1").exists()
    assert access(tmp_path) == {0}


@pytest.mark.parametrize("shards", [0, pytest.param(2, marks=pytest.mark.slow)])
@pytest.mark.parametrize(("top", "group"), [(0o755, 0), (0o750, 0o40), (0o2755, 0o40)])
def test_a_start_takes_the_files_from_others(tmp_path, shards, top, group):
    with Node(tmp_path, shards) as node:
        fill(node)
        node.stop()
        publish(tmp_path)
        tmp_path.chmod(top)

        for _ in range(2):  # The first start must not change the rule for the next.
            node.start()
            node.stop()

    assert {each & 0o047 for each in access(tmp_path)} == {group}


@pytest.mark.parametrize("is_sticky", [False, True])
def test_a_directory_that_others_use_keeps_its_mode(tmp_path, is_sticky):
    journal, notes = tmp_path / "journal-0000000000000001", tmp_path / "notes"
    for path in (journal,) if is_sticky else (journal, notes):
        path.touch()
    publish(tmp_path)
    tmp_path.chmod(mode := 0o1777 if is_sticky else 0o755)

    make_store_private(tmp_path)

    assert (mode_of(tmp_path), access(journal)) == (mode, {0})
    assert is_sticky or access(notes) == {0o044}


def test_a_mode_that_cannot_be_changed_stops_nothing(tmp_path, monkeypatch):
    def chmod(path, *args, chmod=os.chmod, **options):
        if Path(path).name != "data.mdb":
            raise PermissionError
        chmod(path, *args, **options)

    (tmp_path / "lmdb").mkdir()
    for name in ("lock", "lmdb/lock.mdb", "lmdb/data.mdb", "reached"):
        (tmp_path / name).touch()
    publish(tmp_path)
    monkeypatch.setattr(os, "chmod", chmod)

    make_store_private(tmp_path)

    assert access(tmp_path / "lmdb" / "data.mdb") == {0}


@pytest.mark.parametrize(("old", "new"), [(0o644, 0o600), (0o640, 0o640)])
def test_a_backup_does_not_inherit_a_public_mode(tmp_path, old, new):
    tmp_path.chmod(0o755)
    backup = tmp_path / "backup"
    backup.touch()
    backup.chmod(old)

    with ServerProcess.start(tmp_path / "data") as server:
        tool("backup", server.url, backup)

    assert mode_of(backup) == new


@pytest.mark.parametrize(
    ("text", "commands", "mode"),
    [
        ("", ["CONFIG SET timeout 5"], 0o644),
        ("", ["ACL SETUSER a on nopass"], 0o644),
        ("", ["CONFIG SET requirepass secret"], 0o600),
        ("", ["ACL SETUSER a on >secret"], 0o600),
        ("tls-key-file-pass secret", [], 0o600),
    ],
)
def test_config_rewrite_hides_a_file_with_a_password(tmp_path, text, commands, mode):
    tmp_path.chmod(0o755)
    file = tmp_path / "felixresp.conf"
    file.write_text(text)
    file.chmod(0o644)

    with (
        ServerProcess.start(tmp_path / "data", file=file) as server,
        Wire(server.port) as wire,
    ):
        wire.call_many([each.split() for each in (*commands, "CONFIG REWRITE")])

    assert mode_of(file) == mode


@pytest.mark.parametrize(
    ("url", "mode"),
    [("a@b/c", 0o644), ("a:secret@b/c", 0o600), ("a@b/c?password=secret", 0o600)],
)
def test_config_rewrite_knows_the_password_of_postgresql(tmp_path, url, mode):
    tmp_path.chmod(0o755)
    settings, file = Settings(), tmp_path / "felixresp.conf"
    file.write_text(f"store postgresql://{url}")
    file.chmod(0o644)
    settings.file = str(file)

    rewrite(settings, users_of(settings))

    assert mode_of(file) == mode


def test_config_rewrite_fails_if_the_file_stays_public(tmp_path, monkeypatch):
    settings, file = Settings(requirepass="secret"), tmp_path / "felixresp.conf"
    file.touch()
    file.chmod(0o666)
    settings.file, settings.changed = str(file), {"requirepass"}
    monkeypatch.setattr(os, "chmod", Mock(side_effect=PermissionError))

    with pytest.raises(CommandError) as refusal:
        rewrite(settings, users_of(settings))

    assert b"chmod o-rwx" in refusal.value.text
    assert file.read_text() == ""


def test_a_folder_stays_setgid_for_a_user_outside_its_group(tmp_path, monkeypatch):
    (tmp_path / "lock").touch()
    publish(tmp_path)
    tmp_path.chmod(0o2755)
    monkeypatch.setattr(os, "geteuid", lambda: 1)
    monkeypatch.setattr(os, "getegid", lambda: -1)
    monkeypatch.setattr(os, "getgroups", list)

    make_store_private(tmp_path)

    assert (mode_of(tmp_path), access(tmp_path / "lock")) == (0o2755, {0o040})


def test_acl_save_hides_the_file(tmp_path):
    file = tmp_path / "users.acl"
    file.touch()
    file.chmod(0o644)

    with (
        ServerProcess.start(tmp_path, f"--aclfile={file}") as server,
        Wire(server.port) as wire,
    ):
        wire.call("ACL", "SAVE")

    assert access(file) == {0}
