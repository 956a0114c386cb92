"""The copy of a directory that is being written."""

import shutil

import pytest

from tests.support.snapshots import copy_directory


@pytest.mark.parametrize("changed", [("a", "b"), ("a", "b", "new"), ("new",)])
def test_a_copy_is_of_one_moment(tmp_path, monkeypatch, changed):
    live, copyfile = tmp_path / "live", shutil.copyfile
    live.mkdir()
    for name in "ab":
        (live / name).write_text("1")

    def copy_then_commit(*args, **kwargs):
        copyfile(*args, **kwargs)
        for name in changed:
            (live / name).write_text("2")

    monkeypatch.setattr(shutil, "copyfile", copy_then_commit)
    copy_directory(live, tmp_path / "copy")

    copied = {path.name: path.read_text() for path in (tmp_path / "copy").iterdir()}
    assert copied == {"a": "1", "b": "1"} | dict.fromkeys(changed, "2")
