"""On a full disk, move unused space to whoever lacks it.

The journal has preallocated segments, and the database has free pages. Neither can use
the other's, and no shard can use another's, until they go back to the file system. That
happens only when it must, as a program that is filling the disk takes its share.

1. A checkpoint that does not fit borrows the unused space. If another program may be
   filling the disk, a probe comes first: a little space must stay free until the retry.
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
from felixresp.storage.local.segments import READY_MIN, JournalWriter, Preallocator

# The journal does not lend half a segment, as it may never get that back. With only a
# quarter left it takes nothing but deletions, and lends all that those do not need.
_KEPT_PART: Final = 2
_EXHAUSTED_PART: Final = 4
_DELETIONS_BYTES: Final = 64 * 1024  # Half of it is for claim expiries and the like.
# A quarter of what was lent stays free, and at least 1 MiB, for the checkpoint after a
# large deletion.
_WITHHELD_PART: Final = 4
_GROWTH: Final = 4  # A write may take twice its size in pages, and that in the reserve.
_PROBE_BYTES: Final = 256 * 1024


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
        self.failures = 0  # Checkpoints in a row that did not fit.
        self._probed_bytes = 0  # The free space after the last of them.
        self._withheld_bytes = 0  # Free space that the journal does not take back.
        self._unreleased_bytes = 0  # What the last release left of the unused space.

    # --- checkpoints

    def make_room(self) -> bool:
        """After a checkpoint that did not fit: return whether to retry it at once."""
        self.failures += 1
        space = self._space
        if space.is_low and self._preallocator.ready:
            self._probe()
            return False
        # With much free space it may be a quota, or an I/O error that must be logged.
        is_explained = space.free_bytes() < space.needed_bytes
        return self.lend() and is_explained

    def _probe(self) -> None:
        is_due = self.failures.bit_count() == 1  # Back off, as each may be lost.
        if is_due and self._space.free_bytes() < _PROBE_BYTES:
            with suppress(OSError):
                self._preallocator.shorten_last(_PROBE_BYTES)
        self._probed_bytes = max(self._space.free_bytes(), _PROBE_BYTES)

    def _stays_free(self) -> bool:
        return self._space.free_bytes() >= self._probed_bytes - _PROBE_BYTES // 2

    def lend(self) -> bool:
        """Free the unused space for a checkpoint; return False if it had it already."""
        if self._is_lending:
            return False
        is_first = not self._preallocator.paused
        self._is_lending = self._preallocator.paused = True
        with suppress(OSError):
            while self._preallocator.release_space():
                pass
            kept_bytes = self._space.segment_bytes // _KEPT_PART
            self._writer.shrink(kept_bytes if self.find_room() else _DELETIONS_BYTES)
        self.release_pages()  # A large value cannot use free pages that are scattered.
        if is_first:
            self._withheld_bytes = max(self._space.free_bytes() // _WITHHELD_PART, MiB)
        return True

    def before_checkpoint(self) -> None:
        if self._preallocator.paused or (self.failures and self._stays_free()):
            self.lend()
        if self._lacks_segment:
            self._writer.leave_grown_segment(self._space.segment_bytes)
        self._database.is_tight = self._space.is_low or self._is_lending
        self._database.garbage_bytes = (
            0 if self._is_lending or self.failures else self._space.garbage_bytes
        )

    def after_checkpoint(self, *, failed: bool) -> None:
        if not failed:
            self.failures = 0
        if not self._is_lending:
            return
        self._is_lending, self._preallocator.paused = False, failed
        if failed:
            self.release_pages()
        else:
            self._withheld_bytes = 0
        self._writer.extend(min(self._space.segment_bytes, self._room_bytes()))

    # --- the journal

    @property
    def _lacks_segment(self) -> bool:
        preallocator = self._preallocator
        is_stuck = preallocator.failure is not None or preallocator.paused
        return is_stuck and not preallocator.ready

    def find_room(self) -> bool:
        """Extend the last segment if needed; tell whether the journal takes writes."""
        writer, segment_bytes = self._writer, self._space.segment_bytes
        least_bytes = segment_bytes // _EXHAUSTED_PART
        if self.failures and self._preallocator.ready == 1:  # It is yet to be lent.
            return writer.remaining_bytes >= least_bytes
        if not self._lacks_segment:
            return True
        if writer.remaining_bytes < least_bytes:
            room_bytes = self._room_bytes()
            if room_bytes >= least_bytes + _DELETIONS_BYTES:  # Less is of no use.
                writer.extend(min(segment_bytes // _KEPT_PART, room_bytes))
        return writer.remaining_bytes >= least_bytes

    def _room_bytes(self) -> int:
        """The space that the journal has, or may take."""
        free_bytes = max(self._space.free_bytes() - self._withheld_bytes, 0)
        return max(self._writer.remaining_bytes, 0) + free_bytes

    def room_for_jobs(self, tail_bytes: int) -> int:
        """The bytes that the journal takes from jobs that finish.

        Half a segment stays for acks and deletions. And the data grows by no more than
        the spare segments can lend, so that a checkpoint of deletions still fits.
        """
        space, preallocator = self._space, self._preallocator
        room_bytes = self._room_bytes() + preallocator.ready_bytes
        room_bytes -= space.segment_bytes // _KEPT_PART
        if self.failures and preallocator.ready:  # The last one is yet to be lent.
            room_bytes -= space.segment_bytes
            if self.failures > 1:  # Another program took the probe: nothing is stored.
                return room_bytes
        spare_bytes = max(READY_MIN * space.segment_bytes, preallocator.ready_bytes)
        return min(room_bytes, (spare_bytes - space.grown_bytes(tail_bytes)) // _GROWTH)

    def find_room_for_deletions(self) -> bool:
        if self._preallocator.ready:
            return True
        if self._writer.remaining_bytes < _DELETIONS_BYTES // 2:
            self._writer.extend(_DELETIONS_BYTES)
        return self._writer.remaining_bytes >= _DELETIONS_BYTES // 2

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
        after = self._database.free_bytes
        self._unreleased_bytes = self._space.database_bytes = after
        return after < before
