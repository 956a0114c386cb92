"""The children of a process."""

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
