"""Track free disk space, and budget the journal's share of it.

A checkpoint writes the journal's data a second time, and copies each page that it
changes. Deletions free their space only after that. So new data is refused while the
next checkpoint still fits whatever is deleted: that space is the reserve. The journal
gets a fraction of the rest.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from felixresp.config import MiB, Settings
from felixresp.storage.local.disk import Disk
from felixresp.storage.local.shards.shared_disk import SharedDisk

_SEGMENT_PART: Final = 32  # A segment takes at most 1/32 of the free space.
# A checkpoint is due when the journal reaches 1/16 of the free space, which is what two
# spare segments hold.
_DUE_PART: Final = 16
# Writes are throttled when the journal reaches 1/4 of the free space.
_MAX_PART: Final = 4
# Deletions that can wait may copy pages up to 1/4 of the free space.
_GARBAGE_PART: Final = 4
_MARGIN_BYTES: Final = 4 * MiB  # The reserve of an empty store.
_COPIES: Final = 2  # At worst, data takes twice its journal size in the database.
CHECK_INTERVAL_BYTES: Final = MiB  # Minimum journal growth between two checks.


class DiskSpace:
    """Free space, as of the last ``check``."""

    def __init__(
        self,
        directory: Path,
        disk: Disk,
        settings: Settings,
        shared: SharedDisk | None = None,
    ) -> None:
        self.is_low = False  # New data is refused.
        # Space is low, but the reserve is whole: only the hysteresis still refuses
        # data.
        self.has_reserve = False

        self.used_bytes = 0  # The pages that hold records.
        self.database_bytes = 0  # Free pages inside the database file.
        self.copied_bytes = 0  # The most pages that a checkpoint of deletions copies.
        # The streams' last nodes, which a checkpoint writes again if they change.
        self.last_nodes_bytes = 0
        self.others_bytes = 0  # Reserved by the other shards on this disk.
        self.needed_bytes = 0  # With less free space than this, space is low.

        # The least that the data and its reserve have taken since space became low.
        self._lowest_taken_bytes = 0
        # How far the journal recently grew beyond CHECK_INTERVAL_BYTES between two
        # checks. It decays with each check.
        self._burst_bytes = 0

        self._directory = directory
        self._disk = disk
        self._settings = settings
        self._shared = shared
        self._shards = shared.shards if shared is not None else 1
        self.bytes = self._share_bytes = self.segment_bytes = 0
        self.size_segments()

    def size_segments(self) -> None:
        """Choose the size of segments by the space that is free at the start."""
        self.bytes = self.free_bytes()
        self._share_bytes = self.bytes // self._shards
        # Round down to whole MiB, but to at least one.
        part = max(self._share_bytes // _SEGMENT_PART // MiB, 1) * MiB
        self.segment_bytes = min(self._settings.journal_segment_bytes, part)

    def check(self, tail_bytes: int, grown_bytes: int) -> None:
        """Measure the free space and update ``is_low``.

        ``tail_bytes`` of the journal are not checkpointed, and it grew by
        ``grown_bytes`` since the last check. Large values cause bursts of growth; allow
        for another before the next check.
        """
        burst_bytes = self._burst_bytes * 15 // 16
        self._burst_bytes = max(grown_bytes - CHECK_INTERVAL_BYTES, burst_bytes)

        needed = _COPIES * (tail_bytes + self._burst_bytes)
        needed += self._rewritten_bytes + _MARGIN_BYTES
        needed += self._burst_bytes  # The burst goes to the journal first.

        if self._shared is not None:
            outside_bytes = max(needed - self.database_bytes, MiB)
            self.others_bytes = self._shared.reserve(self._directory, outside_bytes)
        self.bytes = self._available_bytes() + self.database_bytes
        self._share_bytes = max(
            (self.bytes - self._rewritten_bytes) // self._shards, _MARGIN_BYTES
        )

        self.has_reserve = self.is_low and self.bytes >= needed
        if self.is_low:  # Hysteresis, or the log would repeat at the threshold.
            needed += _MARGIN_BYTES
        self.needed_bytes = needed

        taken_bytes = self._taken_bytes(tail_bytes)
        if not self.is_low or taken_bytes < self._lowest_taken_bytes:
            self._lowest_taken_bytes = taken_bytes
        self.is_low = self.bytes < needed

    @property
    def _rewritten_bytes(self) -> int:
        return self.copied_bytes + self.last_nodes_bytes

    def _taken_bytes(self, tail_bytes: int) -> int:
        return self.used_bytes + self._rewritten_bytes + _COPIES * tail_bytes

    def grown_bytes(self, tail_bytes: int) -> int:
        """How much the data and its reserve have grown since space became low."""
        return self._taken_bytes(tail_bytes) - self._lowest_taken_bytes

    def free_bytes(self) -> int:
        return self._disk.free_bytes(self._directory)

    def _available_bytes(self) -> int:
        """Measure the free space outside the database that no other shard reserves."""
        return max(self.free_bytes() - self.others_bytes, 0)

    def has(self, size_bytes: int) -> bool:
        """Tell whether the journal may preallocate ``size_bytes``."""
        return self._available_bytes() >= size_bytes + _MARGIN_BYTES

    def others_lack_space(self) -> bool:
        """Tell whether another shard may be refusing data, or lack its segments."""
        wanted_bytes = 2 * (self.segment_bytes + _MARGIN_BYTES)
        return self.others_bytes > 0 and not self.has(wanted_bytes)

    def lacks_for_copy(self, size_bytes: int) -> int:
        """Return how many more free bytes a copy of the database needs, including room
        for the journal. A small copy needs little room, as it is done before the
        journal has grown."""
        room_bytes = min(size_bytes, 2 * self.segment_bytes + _MARGIN_BYTES)
        return max(size_bytes + room_bytes - self._available_bytes(), 0)

    @property
    def garbage_bytes(self) -> int:
        """The space that a checkpoint may take for deletions that can wait."""
        return self.bytes // _GARBAGE_PART

    @property
    def checkpoint_seconds(self) -> int:
        return self._settings.checkpoint_seconds

    @property
    def checkpoint_bytes(self) -> int:
        """The journal size at which a checkpoint is due."""
        return min(self._settings.checkpoint_bytes, self._share_bytes // _DUE_PART)

    @property
    def journal_max_bytes(self) -> int:
        return min(self._settings.journal_max_bytes, self._share_bytes // _MAX_PART)

    def describe(self) -> str:
        return (
            f"{self._directory} has room for {self.bytes // MiB} MiB, and needs"
            f" {self.needed_bytes // MiB + 1} MiB to store deletions; delete entries,"
            " keys or other files"
        )
