"""How much the disk still takes, and how much of that the journal may have.

A checkpoint writes a second time what the journal has. So the journal gets a part of
the room, and new data is refused while the next checkpoint still fits: that old data
was deleted has to be stored too, before its room can be used again.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from felixresp.config import MiB, Settings
from felixresp.storage.local.disk import Disk

_SEGMENT_PART: Final = 32  # A segment takes this part of the room at most.
_DUE_PART: Final = 8  # A checkpoint is due when the journal has this part.
_MOST_PART: Final = 4  # The journal waits for the checkpoint when it has this part.
_KEPT_BYTES: Final = 4 * MiB  # Deletions have to be stored when all else is full.
_COPIES: Final = 2  # What the journal has takes so much in the database, at the worst.
LOOK_BYTES: Final = MiB  # The journal grows by so much between two looks, or by more.


class DiskSpace:
    """Call ``look`` now and then. ``database_bytes`` are free in the database."""

    def __init__(self, directory: Path, disk: Disk, settings: Settings) -> None:
        self.short = False  # No new data may come.
        self.database_bytes = 0
        self._burst_bytes = 0  # By so much more the journal may grow at once.
        self._directory = directory
        self._disk = disk
        self._settings = settings
        self.bytes = disk.free_bytes(directory)
        # Whole MiB, because it is zeroed in such steps.
        part = max(self.bytes // _SEGMENT_PART // MiB, 1) * MiB
        self.segment_bytes = min(settings.journal_segment_bytes, part)

    def look(self, tail_bytes: int, grown_bytes: int) -> None:
        """The journal has so much that is in no checkpoint, and grew by so much since
        the last look. Large values make it grow by more than is usual: as much may come
        again before the next one."""
        burst_bytes = self._burst_bytes * 15 // 16
        self._burst_bytes = max(grown_bytes - LOOK_BYTES, burst_bytes)
        self.bytes = self._disk.free_bytes(self._directory) + self.database_bytes
        needed = _COPIES * (tail_bytes + self._burst_bytes) + _KEPT_BYTES
        needed += self._burst_bytes  # The journal takes it first.
        if self.short:  # At the edge it would be said again and again.
            needed += _KEPT_BYTES
        self.short = self.bytes < needed

    def has(self, size_bytes: int) -> bool:
        """Whether the journal may take so much of the disk ahead."""
        return self._disk.free_bytes(self._directory) >= size_bytes + _KEPT_BYTES

    @property
    def checkpoint_seconds(self) -> int:
        return self._settings.checkpoint_seconds

    @property
    def checkpoint_bytes(self) -> int:
        """After so much journal a checkpoint is due."""
        return min(self._settings.checkpoint_bytes, self.bytes // _DUE_PART)

    @property
    def journal_max_bytes(self) -> int:
        return min(self._settings.journal_max_bytes, self.bytes // _MOST_PART)

    def describe(self) -> str:
        return (
            f"{self._directory} has room for {self.bytes // MiB} MiB, which are kept to"
            " store deletions"
        )
