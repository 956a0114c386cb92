"""The children of a process, and whether a process has ended."""

import os
import signal
from contextlib import suppress
from pathlib import Path


def children(parent: int) -> list[int]:
    """Their IDs, with those of zombies."""
    found = []
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            fields = (folder / "stat").read_bytes().rpartition(b")")[2].split()
            if int(fields[1]) == parent:
                found.append(int(folder.name))
    return found


def has_ended(pid: int | str) -> bool:
    """Tell whether the process is gone or a zombie."""
    try:
        return ") Z " in Path(f"/proc/{pid}/stat").read_text()
    except FileNotFoundError, ProcessLookupError:
        return True


def kill_with_descendants(pid: int) -> None:
    """Sends SIGKILL, also to those in other process groups."""
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGSTOP)  # So that it restarts none.
        for child in children(pid):
            kill_with_descendants(child)
        os.kill(pid, signal.SIGKILL)
