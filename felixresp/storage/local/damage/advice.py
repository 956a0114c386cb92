"""Add the command that repairs a data directory to each report of damage in it."""

from __future__ import annotations

import os
import re
import shlex
from pathlib import Path
from typing import Final

from felixresp.storage.base import Corrupt

MAP_FILE: Final = "shards.json"
SHARD_FOLDER: Final = re.compile(r"shard-([0-9]+)")


def data_directory(folder: Path) -> Path:
    """Return the server's ``--dir``: the store's folder, or a shard's parent folder."""
    folder = folder.absolute()
    is_shard = SHARD_FOLDER.fullmatch(folder.name) and os.path.lexists(
        folder.parent / MAP_FILE
    )
    return folder.parent if is_shard else folder


def with_repair(message: str, folder: Path) -> str:
    """End a message with the command for the store in ``folder``, or its shards."""
    command = f"felixresp repair {shlex.quote(str(data_directory(folder)))}"
    advice = f"; or keep all that is readable with `{command}`"
    return message.removesuffix(advice) + advice


def advise_repair(error: BaseException, folder: Path) -> None:
    """Add the command to the error's message, if it reports damage."""
    if isinstance(error, Corrupt):
        error.args = (with_repair(str(error), folder),)
