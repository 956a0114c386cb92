"""Record that the process crashed while LMDB was open, as a damaged page can cause.

The next start then checks every page, even of a large file, and so names the damage
instead of crashing again and again.
"""

from __future__ import annotations

import faulthandler
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO

from felixresp.system.private_files import open_private


class CrashReport:
    """A file beside the database that gets the traceback of a fatal signal."""

    def __init__(self, database: Path) -> None:
        self._path = database.with_name("crash.txt")
        self._file: BinaryIO | None = None

    @property
    def has_crash(self) -> bool:
        try:
            return self._path.stat().st_size > 0
        except OSError:
            return False

    def begin(self) -> None:
        """Start an empty report, unless the process reports its crashes elsewhere."""
        with suppress(OSError):
            self._path.unlink(missing_ok=True)
            if not faulthandler.is_enabled():
                self._file = open(self._path, "wb", opener=open_private)  # noqa: SIM115
                faulthandler.enable(self._file)

    def end(self) -> None:
        if self._file is not None:
            faulthandler.disable()
            self._file.close()
            self._file = None
            with suppress(OSError):
                self._path.unlink()
