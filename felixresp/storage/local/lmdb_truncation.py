"""Whether the database's file has all of its pages.

LMDB maps the file, and the system ends a process that reads a mapped page behind the
file's end. A file that ends too soon may still be whole: LMDB does not write a last
page that is free already. So another process reads everything first, and may be ended.
"""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

from felixresp.storage.base import Corrupt
from felixresp.system.interpreter import code_command

_PAGE_BYTES = 4096  # The system's pages, which LMDB takes, are a multiple of this.
# The arguments are the folder, the map's size and how many databases there may be. The
# copy reads the list of free pages, the cursors read every record.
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


def refuse_cut_off(database: Path, whole_bytes: int, databases: int) -> None:
    """Raises Corrupt when the file lacks a page that is in use."""
    size_bytes = database.stat().st_size
    if size_bytes >= whole_bytes:
        return
    # LMDB writes whole pages, and what is missing of one reads as zeros.
    if size_bytes % _PAGE_BYTES or not _can_be_read(database, whole_bytes, databases):
        msg = (
            f"{database} is cut off: it has {size_bytes} bytes of {whole_bytes}:"
            " restore a backup"
        )
        raise Corrupt(msg)


def _can_be_read(database: Path, whole_bytes: int, databases: int) -> bool:
    command = code_command(_READ_ALL, str(database.parent))
    command += [str(whole_bytes), str(databases)]
    return subprocess.run(command, capture_output=True, check=False).returncode >= 0


def fill_up(database: Path, whole_bytes: int) -> None:
    """Give the file the free pages that it lacks, so that no start has to look."""
    if database.stat().st_size < whole_bytes:
        os.truncate(database, whole_bytes)
