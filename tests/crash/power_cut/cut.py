"""Write the files that a power cut may leave of a disk's history."""

from __future__ import annotations

import os
import re
from pathlib import Path
from random import Random
from typing import NamedTuple

from tests.crash.power_cut.disk import Change, Inode, Resize, Write

SECTOR_BYTES = 512


class Fate(NamedTuple):
    """The chances that what was not synced is on the disk."""

    name: float
    size: float
    write: float
    sector: float  # Of a write that is kept.


FATES = {
    "nothing": Fate(name=0, size=0, write=0, sector=0),
    "names only": Fate(name=1, size=1, write=0, sector=0),
    "data only": Fate(name=0, size=1, write=1, sector=1),
    "reordered": Fate(name=0.5, size=0.5, write=0.5, sector=1),
    "torn": Fate(name=0.5, size=0.5, write=1, sector=0.5),
    "everything": Fate(name=1, size=1, write=1, sector=1),
}


class Cut:
    """A power cut just before ``time``. Syncs of paths that match ``dropped`` do
    nothing, as if the program had forgotten them."""

    def __init__(self, time: float, fate: str, dice: Random, dropped: str = "") -> None:
        self._time = time
        self._fate = FATES[fate]
        self._dice = dice
        self._dropped = dropped
        self._kept_names: dict[Change, bool] = {}  # Both folders of a rename agree.
        self._files: dict[Inode, Path] = {}

    def write(self, inode: Inode, path: Path) -> None:
        """Create what is left of the file or folder at ``path``."""
        changes = [change for change in inode.changes if change.at < self._time]
        if inode.is_folder:
            path.mkdir()
            for name, child in self._entries(inode, changes).items():
                if child is not None:
                    self.write(child, path / name)
        elif inode in self._files:
            path.hardlink_to(self._files[inode])
        else:
            self._files[inode] = path
            with path.open("wb") as file:
                for change in changes:
                    self._apply(change, file.fileno())

    def _entries(self, folder: Inode, changes: list[Change]) -> dict[str, Inode | None]:
        entries = {}
        for change in changes:
            is_kept = self._is_durable(change) or self._happens(self._fate.name)
            if self._kept_names.setdefault(change, is_kept):
                entries |= {name: to for of, name, to in change.names if of is folder}
        return entries

    def _apply(self, change: Write | Resize, file: int) -> None:
        fate = FATES["everything"] if self._is_durable(change) else self._fate
        if isinstance(change, Resize):
            if self._happens(fate.size):
                os.ftruncate(file, change.size)
            return
        offset, data = change.offset, change.data
        if self._happens(fate.size) and os.fstat(file).st_size < offset + len(data):
            os.ftruncate(file, offset + len(data))
        if not self._happens(fate.write):
            return
        if fate.sector == 1:
            os.pwrite(file, data, offset)
            return
        for at in range(-(offset % SECTOR_BYTES), len(data), SECTOR_BYTES):
            if self._happens(fate.sector):
                start = max(at, 0)
                os.pwrite(file, data[start : at + SECTOR_BYTES], offset + start)

    def _is_durable(self, change: Change) -> bool:
        at, path = change.synced
        is_dropped = self._dropped and re.search(self._dropped, path)
        return at < self._time and not is_dropped

    def _happens(self, chance: float) -> bool:
        return self._dice.random() < chance
