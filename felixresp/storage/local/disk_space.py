"""Track free disk space, and budget the journal's share of it.

A checkpoint writes the journal's data a second time. So the journal gets only a
fraction of the space, and new data is refused while the next checkpoint still fits:
deletions must be checkpointed too before their space can be reused.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from felixresp.config import MiB, Settings
from felixresp.storage.local.disk import Disk

_SEGMENT_PART: Final = 32  # A segment takes at most 1/32 of the free space.
_DUE_PART: Final = 8  # A checkpoint is due when the journal reaches 1/8 of it.
_MAX_PART: Final = 4  # Writes are throttled when the journal reaches 1/4 of it.
_RESERVED_BYTES: Final = 4 * MiB  # Reserved, so that deletions can always be stored.
_COPIES: Final = 2  # Worst-case size in the database, relative to the journal.
CHECK_INTERVAL_BYTES: Final = MiB  # Minimum journal growth between two checks.


class DiskSpace:
    """Free space, as of the last ``check``."""

    def __init__(self, directory: Path, disk: Disk, settings: Settings) -> None:
        self.is_low = False  # New data is refused.
        self.database_bytes = 0  # Free pages inside the database file.
        self._burst_bytes = 0  # Recent excess growth between checks; it decays.
        self._directory = directory
        self._disk = disk
        self._settings = settings
        self.bytes = disk.free_bytes(directory)
        # Whole MiB, because segments are zeroed a MiB at a time.
        part = max(self.bytes // _SEGMENT_PART // MiB, 1) * MiB
        self.segment_bytes = min(settings.journal_segment_bytes, part)

    def check(self, tail_bytes: int, grown_bytes: int) -> None:
        """Measure the free space and update ``is_low``.

        ``tail_bytes`` of the journal are not checkpointed, and it grew by
        ``grown_bytes`` since the last check. Large values cause bursts of growth; allow
        for another before the next check.
        """
        burst_bytes = self._burst_bytes * 15 // 16
        self._burst_bytes = max(grown_bytes - CHECK_INTERVAL_BYTES, burst_bytes)
        self.bytes = self._disk.free_bytes(self._directory) + self.database_bytes
        needed = _COPIES * (tail_bytes + self._burst_bytes) + _RESERVED_BYTES
        needed += self._burst_bytes  # The burst goes to the journal first.
        if self.is_low:  # Hysteresis, or the log would repeat at the threshold.
            needed += _RESERVED_BYTES
        self.is_low = self.bytes < needed

    def has(self, size_bytes: int) -> bool:
        """Tell whether the journal may preallocate ``size_bytes``."""
        return self._disk.free_bytes(self._directory) >= size_bytes + _RESERVED_BYTES

    def lacks_for_copy(self, size_bytes: int) -> int:
        """The bytes that a copy of the database lacks, if it is to leave room for the
        journal. A small copy needs little: it is done before the journal has grown."""
        room_bytes = min(size_bytes, 2 * self.segment_bytes + _RESERVED_BYTES)
        return max(size_bytes + room_bytes - self._disk.free_bytes(self._directory), 0)

    @property
    def checkpoint_seconds(self) -> int:
        return self._settings.checkpoint_seconds

    @property
    def checkpoint_bytes(self) -> int:
        """The journal size at which a checkpoint is due."""
        return min(self._settings.checkpoint_bytes, self.bytes // _DUE_PART)

    @property
    def journal_max_bytes(self) -> int:
        return min(self._settings.journal_max_bytes, self.bytes // _MAX_PART)

    def describe(self) -> str:
        return (
            f"{self._directory} has room for {self.bytes // MiB} MiB, which are kept to"
            " store deletions"
        )
