"""Copy the directory of a running store as a kill would leave it."""

from __future__ import annotations

import shutil
from contextlib import suppress
from pathlib import Path

from tests.support.waiting import Deadline


def copy_directory(old: Path, new: Path) -> None:
    """Copy all files as of one moment, by repeating a copy during which any changed.

    Even an idle server commits on a timer, and a thread prepares its segments.
    """
    deadline = Deadline()
    while True:
        with suppress(shutil.Error, FileNotFoundError):  # A file was renamed meanwhile.
            shutil.copytree(old, new)
            if _are_equal(old, new):
                return
        shutil.rmtree(new)
        deadline.check()


def _are_equal(old: Path, new: Path) -> bool:
    names = _file_names(new)
    return names == _file_names(old) and all(
        (old / name).read_bytes() == (new / name).read_bytes() for name in names
    )


def _file_names(directory: Path) -> set[Path]:
    """List the files, except unfinished segments, which recovery deletes."""
    return {
        path.relative_to(directory)
        for path in directory.rglob("*")
        if path.is_file() and not path.match("filling-*")
    }
