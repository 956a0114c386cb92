"""Make the existing files of a data directory private.

A copy, an archive or a volume driver may have left them readable by all users, and the
server goes on writing jobs into the same files.
"""

from __future__ import annotations

import re
import stat
from contextlib import suppress
from pathlib import Path
from typing import Final

from felixresp.system.private_files import allowed_bits, restrict

# The names of the store's files and folders, at any depth. Other files are left alone,
# as the directory may be a home or /tmp.
_OWN_NAME: Final = re.compile(
    r"(journal|filling|shard|damaged)-[0-9]+|rewriting-[0-9a-f]+"
    r"|lock|reached|disk-reserves|(restore-|shards-)?unfinished"
    r"|lmdb|creating|repairing|(data|lock)\.mdb|(crash|report)\.txt"
    r"|(shards|shard-reports|identity|stored-users)\.json(\.new)?"
)


def make_store_private(directory: Path) -> None:
    """Restrict the store's files and folders, as far as this user may."""
    with suppress(OSError):
        _restrict_folder(directory, stat.S_IRWXU)


def _restrict_folder(folder: Path, inherited: int) -> None:
    """``inherited`` has the permissions that the folder's parent allows."""
    allowed = inherited | allowed_bits(folder)
    entries = [path for path in folder.iterdir() if path.name != "lost+found"]
    own = [path for path in entries if _OWN_NAME.fullmatch(path.name)]

    for path in own:
        if path.is_dir():
            with suppress(OSError):
                _restrict_folder(path, allowed)
        else:
            restrict(path, allowed)

    # Other programs may need a folder that has their files, or that is open to all.
    if own == entries and not folder.stat().st_mode & stat.S_ISVTX:
        restrict(folder, allowed)
