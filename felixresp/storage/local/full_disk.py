"""On a full disk, move unused space to whoever lacks it.

The journal has preallocated segments, and the database has free pages. Neither can use
the other's, and no shard can use another's, until they go back to the file system. That
happens only when it must, as a program that is filling the disk takes its share.

1. A checkpoint that does not fit borrows all unused space, and is retried at once.
2. If it still fails, the journal takes space back, so that workers can go on deleting.
   Each later attempt borrows it again.
3. Once one succeeds, the freed space is inside the database. It is released when the
   journal lacks segments, or another shard lacks space.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from felixresp.config import MiB
from felixresp.storage.local.disk_space import DiskSpace
from felixresp.storage.local.lmdb_file import CheckpointFile
from felixresp.storage.local.segments import JournalWriter, Preallocator

# What the journal does not lend, so that workers have it after a kill; and what it keeps
# once they are refused anyway.
_KEPT_BYTES: Final = MiB // 2
_LAST_BYTES: Final = 32 * 1024
# The last quarter of a segment is kept for deletions, and half of that for claim
# expiries and the like.
_FOR_DELETIONS: Final = 1 / 4
_FOR_EXPIRIES: Final = 1 / 8


class FullDisk:
    def __init__(
        self,
        database: CheckpointFile,
        space: DiskSpace,
        preallocator: Preallocator,
        writer: JournalWriter,
    ) -> None:
        self._database = database
        self._space = space
        self._preallocator = preallocator
        self._writer = writer
        self._is_lending = False
        self._lent_bytes = 0
        self._unreleased_bytes = 0  # What the last release left of the unused space.

    # --- checkpoints

    def lend(self) -> bool:
        """Free all unused space for a checkpoint; return False if it had it already."""
        if self._is_lending:
            return False
        kept_bytes = _KEPT_BYTES if self.find_room(for_deletions=False) else _LAST_BYTES
        self._is_lending = self._preallocator.paused = True
        self._lent_bytes = self._preallocator.ready * self._space.segment_bytes
        with suppress(OSError):
            while self._preallocator.release_space():
                pass
            self._lent_bytes += self._writer.shrink(kept_bytes)
        self.release_pages()  # A large value cannot use free pages that are scattered.
        return True

    def before_checkpoint(self) -> None:
        if self._preallocator.paused:  # The last one did not fit.
            self.lend()
        if self._lacks_segment:
            self._writer.leave_grown_segment(self._space.segment_bytes)
        self._database.is_tight = self._space.is_low or self._is_lending
        self._database.garbage_bytes = (
            0 if self._is_lending else self._space.garbage_bytes
        )

    def after_checkpoint(self, *, failed: bool) -> None:
        if self._is_lending and failed:
            self.release_pages()
        if self._is_lending:
            self._writer.extend(self._space.segment_bytes)
            self._preallocator.paused = failed
            self._is_lending, self._lent_bytes = False, 0

    # --- the journal

    @property
    def _lacks_segment(self) -> bool:
        preallocator = self._preallocator
        is_stuck = preallocator.failure is not None or preallocator.paused
        return is_stuck and not preallocator.ready

    def find_room(self, *, for_deletions: bool) -> bool:
        """Extend the last segment if needed; tell whether the journal takes writes."""
        if not self._lacks_segment:
            return True
        share = _FOR_EXPIRIES if for_deletions else _FOR_DELETIONS
        least_bytes = share * self._space.segment_bytes - self._lent_bytes
        if self._writer.remaining_bytes < least_bytes and not self._is_lending:
            self._writer.extend(self._space.segment_bytes)
        return self._writer.remaining_bytes >= least_bytes

    # --- the database's free pages

    def share_pages(self) -> None:
        """Release the free pages if the journal or another shard lacks space."""
        # Used segments will be recycled.
        lacks_segments = self._preallocator.lacking and not self._writer.has_used
        if lacks_segments or self._space.others_lack_space():
            self.release_pages()

    @property
    def has_pages(self) -> bool:
        """Whether a release is worth reading the list of free pages."""
        return self._space.database_bytes > self._unreleased_bytes + MiB

    def release_pages(self) -> bool:
        """Release the free pages; return whether any were. No checkpoint may run."""
        before = self._database.free_bytes
        if not self._database.release_free_pages():
            return False
        left = self._database.free_bytes
        self._unreleased_bytes = self._space.database_bytes = left
        return left < before
