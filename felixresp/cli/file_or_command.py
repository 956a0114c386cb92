"""Tell a subcommand from a settings file of the same name.

``felixresp keys`` and ``felixresp test`` started a server before they were commands.
They still do if the file exists, and the arguments would be the command's usage error.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import redirect_stderr, redirect_stdout
from io import StringIO
from typing import Protocol, cast

from felixresp.cli.subcommands import SUBCOMMANDS

_ALSO_FILE_NAMES = "keys", "test"
_BAD_USAGE = 2


class _ParsingCommand(Protocol):
    def parse(self, argv: Sequence[str], /) -> object:
        """Exit as argparse does, on a usage error and after the help."""


def is_settings_file(name: str, argv: Sequence[str]) -> bool:
    """Whether the command's name, followed by ``argv``, means the file."""
    if name not in _ALSO_FILE_NAMES or not os.path.isfile(name):
        return False

    command = cast("_ParsingCommand", SUBCOMMANDS[name].load())
    try:
        with redirect_stdout(StringIO()), redirect_stderr(StringIO()):
            command.parse(argv)
    except SystemExit as stop:
        return stop.code == _BAD_USAGE
    return False
