"""Data directories, and their archives."""

from __future__ import annotations

import gzip
import subprocess
import tempfile
from pathlib import Path

SMALL_JOURNAL = "--journal-segment-bytes", "1mb"


def new_directory() -> Path:
    """An empty one, which `__main__.py` deletes with all of TMPDIR."""
    return Path(tempfile.mkdtemp())


def write_compressed(path: Path, data: bytes) -> None:
    path.write_bytes(gzip.compress(data, mtime=0))


def pack(directory: Path, archive: Path) -> None:
    tar = [
        *("tar", "--sparse", "--hole-detection=raw", "--sort=name"),
        *("--owner=0", "--group=0", "--numeric-owner"),
        *("--exclude=lock", "--exclude=*.py", "--exclude=__pycache__"),
        *("-cf", "-", "-C", directory, "."),
    ]
    write_compressed(archive, subprocess.check_output(tar))
