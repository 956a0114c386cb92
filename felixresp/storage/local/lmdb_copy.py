"""Copy the database without its free pages, in a process of its own.

That costs the event loop no time, and the copy can be ended at any moment. Records are
appended one by one, which also fills the pages that deletions left half empty; LMDB's
own compacting copy would keep them. The source is read without locks, so the copy is of
use only if nothing was committed meanwhile.
"""

from __future__ import annotations

import os
import stat
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from threading import Thread

from felixresp.storage.local.disk import Disk
from felixresp.system.interpreter import code_command

_PREFIX = "rewriting-"
# Arguments: source, target, the server's pid. Small commits keep memory low, and no
# fsync of the journal waits behind a large one.
_COPY = """
import os, sys, lmdb
from felixresp.storage.local.lmdb_tables import ENGINE
from felixresp.system.files import fsync
source, target, server = sys.argv[1], sys.argv[2], int(sys.argv[3])
os.nice(5)
size = os.path.getsize(source)
options = dict(subdir=False, lock=False, max_dbs=256)
old = lmdb.open(source, size, readonly=True, **options)
new = lmdb.open(target, 2 * size + 2**24, lib_version=ENGINE, **options)

def batches(db):
    batch, left = [], 2**22
    with old.begin(db=db) as txn:
        for key, data in txn.cursor():
            batch.append((key, data))
            left -= len(data) + 128
            if left < 0:
                yield batch
                batch, left = [], 2**22
    yield batch

with old.begin() as txn:
    names = list(txn.cursor().iternext(values=False))
for name in names:
    db, copy = old.open_db(name, create=False), new.open_db(name)
    for batch in batches(db):
        if os.getppid() != server:
            os.unlink(target)
            sys.exit("the server is gone")
        with new.begin(db=copy, write=True) as txn:
            txn.cursor().putmulti(batch, append=True)
    with old.begin() as before, new.begin() as after:
        if before.stat(db)["entries"] != after.stat(copy)["entries"]:
            sys.exit("records are missing from the copy")
with open(target, "r+b") as file:
    file.truncate((new.info()["last_pgno"] + 1) * new.stat()["psize"])
    fsync(file.fileno())
"""


class Copy:
    """A copy of the database, whose process starts at once. Raises OSError."""

    def __init__(self, database: Path, disk: Disk) -> None:
        # The name is random, because the copy process of a killed server may still be
        # writing its own file.
        self.path = database.with_name(_PREFIX + os.urandom(8).hex())
        self._disk = disk
        self.path.touch(0o600)
        try:
            self.path.chmod(stat.S_IMODE(database.stat().st_mode))
            self._process = subprocess.Popen(
                code_command(_COPY, str(database), str(self.path), str(os.getpid())),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
            )
        except Exception:
            disk.remove(self.path)
            raise

    @property
    def running(self) -> bool:
        return self._process.poll() is None

    def failure(self) -> str:
        """Once the process has ended, return why it failed; empty if the copy is
        complete and durable."""
        lines = self._process.communicate()[1].decode(errors="replace").splitlines()
        status = self._process.returncode
        if not status:
            return ""
        return lines[-1] if lines else f"its process ended with status {status}"

    def discard(self, *, needs_space: bool) -> None:
        """End the process, and remove the file if it is left. Raises OSError."""
        if self._process.stderr is not None:
            self._process.stderr.close()
        self._process.kill()
        self._process.wait()
        with nullcontext() if needs_space else freed_later(self.path):
            self._disk.remove(self.path)


def remove_copies(database: Path, disk: Disk) -> None:
    """Remove what a killed server left. Raises OSError."""
    for path in database.parent.glob(f"{_PREFIX}*"):
        disk.remove(path)


@contextmanager
def freed_later(path: Path) -> Iterator[None]:
    """Keep the file open during the ``with`` block, and close it on a thread.

    If the block deletes or replaces the file, that thread frees its disk space, which
    may take seconds. Raises OSError.
    """
    file = os.open(path, os.O_RDONLY)
    try:
        yield
    finally:
        try:
            Thread(target=os.close, args=(file,), daemon=True).start()
        except RuntimeError:
            os.close(file)
