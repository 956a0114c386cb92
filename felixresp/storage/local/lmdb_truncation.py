"""Detect a truncated LMDB file without crashing on it.

LMDB maps the file, and reading a mapped page past its end kills the process (SIGBUS). A
short file may still be intact, as LMDB does not write trailing pages that are already
free. So a child process reads everything first, and takes the crash.
"""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

from felixresp.storage.base import Corrupt
from felixresp.system.interpreter import code_command

_PAGE_BYTES = 4096  # LMDB uses the system's page size, a multiple of this.
# Arguments: folder, map size, maximum number of databases. The copy reads the free
# list; the cursors read every record.
_READ_ALL = """
import sys, lmdb
folder, map_size, max_dbs = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
env = lmdb.open(folder, map_size, readonly=True, lock=False, max_dbs=max_dbs)
with open("/dev/null", "wb") as nowhere:
    env.copyfd(nowhere.fileno(), compact=True)
with env.begin() as txn:
    names = list(txn.cursor().iternext(values=False))
for db in [env.open_db(name, create=False) for name in names]:
    with env.begin(db=db) as txn:
        for record in txn.cursor():
            pass
"""


def refuse_truncated(database: Path, full_bytes: int, databases: int) -> None:
    """Raise Corrupt if the file lacks a page that is in use."""
    size_bytes = database.stat().st_size
    if size_bytes >= full_bytes:
        return
    # LMDB writes whole pages, and the missing part of one would read as zeros.
    if size_bytes % _PAGE_BYTES or not _can_be_read(database, full_bytes, databases):
        msg = (
            f"{database} is cut off: it has {size_bytes} bytes of {full_bytes}:"
            " restore a backup"
        )
        raise Corrupt(msg)


def _can_be_read(database: Path, full_bytes: int, databases: int) -> bool:
    command = code_command(_READ_ALL, str(database.parent))
    command += [str(full_bytes), str(databases)]
    return subprocess.run(command, capture_output=True, check=False).returncode >= 0


def pad_file(database: Path, full_bytes: int) -> None:
    """Extend the file over its trailing free pages, to spare later starts the check."""
    if database.stat().st_size < full_bytes:
        os.truncate(database, full_bytes)
