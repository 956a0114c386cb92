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


def with_repair(message: str, folder: Path) -> str:
    """End a message with the command for the store in ``folder``, or its shards."""
    directory = folder.absolute()
    if SHARD_FOLDER.fullmatch(directory.name) and os.path.lexists(
        directory.parent / MAP_FILE
    ):
        directory = directory.parent
    command = f"felixresp repair {shlex.quote(str(directory))}"
    advice = f"; or keep all that is readable with `{command}`"
    return message.removesuffix(advice) + advice


def advise_repair(error: BaseException, folder: Path) -> None:
    """Add the command to the error's message, if it reports damage."""
    if isinstance(error, Corrupt):
        error.args = (with_repair(str(error), folder),)
