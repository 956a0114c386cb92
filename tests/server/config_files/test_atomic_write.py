"""A file that is replaced keeps what its owner chose for it."""

from __future__ import annotations

import errno
import os
import stat
import struct
from pathlib import Path

import pytest
from redis import Redis, ResponseError

from felixresp.server.config_files.atomic_write import replace_file, replacing
from felixresp.storage.local.disk import Disk
from tests.support.server_process import HOST, ServerProcess

ACL, DEFAULT_ACL = "system.posix_acl_access", "system.posix_acl_default"
# user::rw-, user:4321:r--, group::---, mask::r--, other::---, in the kernel's form.
RULES = (1, 6, -1), (2, 4, 4321), (4, 0, -1), (0x10, 4, -1), (0x20, 0, -1)
ONE_MORE_READER = struct.pack("<I" + "HHi" * len(RULES), 2, *sum(RULES, ()))


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "file"
    path.write_bytes(b"the old content")
    return path


def failing(number: int) -> object:
    def fail(*_: object) -> None:
        raise OSError(number, os.strerror(number))

    return fail


def chosen(path: Path) -> object:
    found = path.stat()
    attributes = {name: os.getxattr(path, name) for name in os.listxattr(path)}
    return found.st_mode, found.st_uid, found.st_gid, attributes


def test_owner_mode_acl_and_attributes_stay(file: Path) -> None:
    if os.geteuid() == 0:
        os.chown(file, 1234, 5678)
    os.setxattr(file, "user.purpose", b"queues")
    os.setxattr(file, ACL, ONE_MORE_READER)
    before = chosen(file)

    with file.open("rb") as reader:
        replace_file(file, b"new", 0o666)
        assert reader.read() == b"the old content"

    assert (chosen(file), file.read_bytes()) == (before, b"new")


def test_the_default_acl_of_the_directory_adds_no_reader(file: Path) -> None:
    file.chmod(0o640)
    os.setxattr(file.parent, DEFAULT_ACL, ONE_MORE_READER)
    before = chosen(file)

    replace_file(file, b"new", 0o666)

    assert chosen(file) == before


@pytest.mark.parametrize("content", [b"new", b"new" * 5000])
def test_links_lead_to_the_new_content(file: Path, content: bytes) -> None:
    hard, soft = file.with_name("hard"), file.with_name("soft")
    hard.hardlink_to(file)
    soft.symlink_to(file)

    replace_file(soft, content, 0o600)

    assert soft.is_symlink()
    assert [path.read_bytes() for path in file.parent.iterdir()] == [content] * 3


def test_a_pipe_or_a_loop_of_links_is_refused(tmp_path: Path) -> None:
    pipe, loop = tmp_path / "pipe", tmp_path / "loop"
    os.mkfifo(pipe)
    loop.symlink_to(loop)

    for path, reason in ((pipe, "not a regular file"), (loop, "symbolic links")):
        with pytest.raises(OSError, match=reason):
            replace_file(path, b"new", 0o600)

    assert pipe.is_fifo()
    assert loop.is_symlink()


@pytest.mark.parametrize("obstacle", ["mount point", "attributes"])
def test_a_file_that_a_rename_cannot_replace_is_overwritten(
    obstacle: str, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    os.setxattr(file, "user.purpose", b"queues")
    before = chosen(file), file.stat().st_ino
    if obstacle == "mount point":
        monkeypatch.setattr(Disk, "rename", failing(errno.EBUSY))
    else:
        monkeypatch.setattr(os, "setxattr", failing(errno.EPERM))

    replace_file(file, b"new", 0o600)

    assert (chosen(file), file.stat().st_ino) == before
    assert [path.read_bytes() for path in file.parent.iterdir()] == [b"new"]


def test_a_file_that_can_be_neither_imitated_nor_written_stays(
    file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    os.setxattr(file, "user.purpose", b"queues")
    monkeypatch.setattr(os, "setxattr", failing(errno.EPERM))
    monkeypatch.setattr(os, "access", lambda *_, **__: False)

    with pytest.raises(OSError, match="chown"):
        replace_file(file, b"new", 0o600)

    assert [path.read_bytes() for path in file.parent.iterdir()] == [b"the old content"]


def test_a_full_disk_leaves_a_linked_file_as_it_was(
    file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file.with_name("hard").hardlink_to(file)
    monkeypatch.setattr(os, "posix_fallocate", failing(errno.ENOSPC))

    with pytest.raises(OSError, match="No space"):
        replace_file(file, b"new" * 5000, 0o600)

    contents = [path.read_bytes() for path in file.parent.iterdir()]
    assert contents == [b"the old content"] * 2


def test_acl_save_logs_why_it_failed(tmp_path: Path) -> None:
    users = tmp_path / "users.acl"
    users.touch()
    with ServerProcess.start(tmp_path / "data", "--aclfile", str(users)) as server:
        users.unlink()
        os.mkfifo(users)
        with pytest.raises(ResponseError, match="check the server logs"):
            Redis(HOST, server.port).acl_save()
        server.terminate()

    assert users.is_fifo()
    assert any(f"{users}: it is not a regular file" in line for line in server.lines)


def test_the_unfinished_file_is_as_private_as_the_old_one(file: Path) -> None:
    """Also if a killed process left one that everybody may read."""
    file.chmod(0o600)
    file.with_name("file.new").touch(0o666)

    with replacing(file, ".new", 0o666, follow_hard_links=False) as new:
        assert stat.S_IMODE(os.fstat(new.fileno()).st_mode) == 0o600
