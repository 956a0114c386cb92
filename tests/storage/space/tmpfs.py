"""A real disk of a few MiB, which only the servers of one test see."""

from __future__ import annotations

import os
import subprocess
from contextlib import suppress
from pathlib import Path

from tests.support.needs import MOUNT_NAMESPACE, require

_HOLD = 'mount -t tmpfs -o size="$1"m none "$2" && echo && read line'


class Tmpfs:
    """A command that begins with ``wrapper`` finds it at ``path``."""

    def __init__(self, path: Path, mib: int) -> None:
        require("tmpfs mounts", "nsenter")
        path.mkdir()
        self.path = path
        command = *MOUNT_NAMESPACE, "sh", "-c", _HOLD, "sh", str(mib), path
        self._holder = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        assert self._holder.stdout.readline()
        pid = self._holder.pid
        self.wrapper = "nsenter", f"-t{pid}", "-U", "-m", "-w", "--preserve-credentials"
        self._other = Path(f"/proc/{pid}/root{path}/other")

    def fill(self, leave_bytes: int = 0) -> None:
        """Take the free space, as another program would."""
        with self._other.open("ab", buffering=0) as file, suppress(OSError):
            while True:
                file.write(bytes(2**20))
        os.truncate(self._other, self._other.stat().st_size - leave_bytes)

    def free(self) -> None:
        self._other.unlink()

    def close(self) -> None:
        self._holder.communicate()
