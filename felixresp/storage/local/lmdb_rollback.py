"""Roll LMDB back over several commits, so that a large checkpoint can take several.

LMDB keeps the pages that a transaction changes in memory, so a checkpoint commits
whenever they reach a limit. It stays atomic because LMDB never overwrites a page that a
reader can see: a reader keeps the last complete checkpoint intact, and the two meta
pages at the start of the file, which point to it, are saved in place of the state until
the last commit. Writing them back undoes all commits since.
"""

from __future__ import annotations

from pathlib import Path

from felixresp.storage.formats import records
from felixresp.system.files import fdatasync

# In place of a record's version. No release reads version 255, so none mistakes the
# partly written checkpoint for a complete one.
_MARK = b"\xff"
_META_PAGES = 2


def save_point(database: Path, page_bytes: int) -> bytes:
    """Return the record that leads back to the last commit. Raises OSError."""
    with database.open("rb") as file:
        return _MARK + file.read(_META_PAGES * page_bytes)


def is_save_point(key: bytes, record: bytes | None) -> bool:
    if record is None or not record.startswith(_MARK):
        return False
    return records.checksum_ok(key, record)


def roll_back(database: Path, record: bytes) -> None:
    """Write the meta pages back, while LMDB is closed. Raises OSError.

    A crash in between is safe. If only one page reaches the disk, the page with the
    higher commit is either the restored checkpoint, or still leads to this save point,
    so that the next start rolls back again.
    """
    with database.open("r+b") as file:
        file.write(record[len(_MARK) : -records.CHECK_BYTES])
        file.flush()
        fdatasync(file.fileno())
