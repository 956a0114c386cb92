"""On a full disk, move unused space to whoever lacks it.

The journal has preallocated segments, and the database has free pages. Neither can use
the other's, and no shard can use another's, until they go back to the file system. That
happens only when it must, as another program that is filling the disk would take it.

1. A checkpoint that does not fit borrows the unused space. If another program may be
   filling the disk, a probe comes first: a little space must stay free until the retry.
2. If it still fails, the journal takes space back, so that workers can go on deleting.
   Each later attempt borrows it again.
3. Once a checkpoint succeeds, the freed space is inside the database. It is released
   when the journal lacks segments, or another shard lacks space.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from felixresp.config import MiB
from felixresp.storage.local.disk_space import DiskSpace
from felixresp.storage.local.lmdb_file import CheckpointFile
from felixresp.storage.local.segments import READY_MIN, JournalWriter, Preallocator

# The journal keeps half a segment when it lends, as it may never get the space back.
# With less than a quarter left it accepts only deletions, and then lends all but
# _DELETIONS_BYTES.
_KEPT_PART: Final = 2
_EXHAUSTED_PART: Final = 4
_DELETIONS_BYTES: Final = 64 * 1024  # Half of it is for claim expiries and the like.
# When the journal takes its space back, it leaves a quarter of what was free once it
# had lent, and at least 1 MiB, for the checkpoint that stores a large deletion.
_WITHHELD_PART: Final = 4
# A write may take twice its size in pages, and as much again in the reserve.
_GROWTH: Final = 4
_PROBE_BYTES: Final = 256 * 1024


class FullDisk:
    """Moves unused space between the journal, the database and other shards."""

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
        self._probed_bytes = 0  # The free space after the last probe.
        self._withheld_bytes = 0  # Free space that the journal does not take back.
        # The database's unused space that the last release could not give up.
        self._unreleased_bytes = 0

    # --- checkpoints

    def make_room(self) -> bool:
        """After a checkpoint that did not fit: return whether to retry it at once."""
        self.failures += 1
        space = self._space
        if space.is_low and self._preallocator.ready:
            self._probe()
            return False
        # If much space is free, the cause may be a quota or an I/O error. Do not retry
        # at once then, so that the failure is logged.
        is_explained = space.free_bytes() < space.needed_bytes
        return self.lend() and is_explained

    def _probe(self) -> None:
        """Make sure that a little space is free, to see by the retry whether another
        program takes it."""
        # Probe only after 1, 2, 4, ... failures, since each probe's space may be lost.
        is_due = self.failures.bit_count() == 1
        if is_due and self._space.free_bytes() < _PROBE_BYTES:
            with suppress(OSError):
                self._preallocator.shorten_last(_PROBE_BYTES)
        self._probed_bytes = max(self._space.free_bytes(), _PROBE_BYTES)

    def _stays_free(self) -> bool:
        return self._space.free_bytes() >= self._probed_bytes - _PROBE_BYTES // 2

    def lend(self) -> bool:
        """Free the unused space for a checkpoint; return False if it is lent
        already."""
        if self._is_lending:
            return False

        is_first = not self._preallocator.paused
        self._is_lending = self._preallocator.paused = True

        with suppress(OSError):
            while self._preallocator.release_space():
                pass
            kept_bytes = self._space.segment_bytes // _KEPT_PART
            self._writer.shrink(kept_bytes if self.find_room() else _DELETIONS_BYTES)
        # Return the database's free pages too: a large value needs consecutive pages,
        # and cannot use scattered ones.
        self.release_pages()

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
        # After a checkpoint did not fit, the last ready segment is kept for its retry.
        if self.failures and self._preallocator.ready == 1:
            return writer.remaining_bytes >= least_bytes
        if not self._lacks_segment:
            return True

        if writer.remaining_bytes < least_bytes:
            room_bytes = self._room_bytes()
            # With less, the journal would be exhausted again almost at once.
            if room_bytes >= least_bytes + _DELETIONS_BYTES:
                writer.extend(min(segment_bytes // _KEPT_PART, room_bytes))
        return writer.remaining_bytes >= least_bytes

    def _room_bytes(self) -> int:
        """The space that the journal has, or may take."""
        free_bytes = max(self._space.free_bytes() - self._withheld_bytes, 0)
        return max(self._writer.remaining_bytes, 0) + free_bytes

    def room_for_jobs(self, tail_bytes: int) -> int:
        """Return how many bytes running jobs may still write as they finish.

        Half a segment stays for acks and deletions. And the data grows by no more than
        the spare segments can lend, so that a checkpoint of deletions still fits.
        """
        space, preallocator = self._space, self._preallocator
        room_bytes = self._room_bytes() + preallocator.ready_bytes
        room_bytes -= space.segment_bytes // _KEPT_PART

        # After a checkpoint did not fit, the last ready segment is kept for its retry.
        if self.failures and preallocator.ready:
            room_bytes -= space.segment_bytes
            # The retry has failed too, without borrowing that segment, so another
            # program took the probe's space. Then no checkpoint fits anyway, and the
            # data's growth need not be limited.
            if self.failures > 1:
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
        # A journal with used segments needs no pages: a checkpoint will recycle them.
        lacks_segments = self._preallocator.lacking and not self._writer.has_used
        if lacks_segments or self._space.others_lack_space():
            self.release_pages()

    @property
    def has_pages(self) -> bool:
        """Whether the database has enough free pages to be worth releasing."""
        return self._space.database_bytes > self._unreleased_bytes + MiB

    def release_pages(self) -> bool:
        """Release the free pages; return whether any were. No checkpoint may run."""
        before = self._database.free_bytes
        if not self._database.release_free_pages():
            return False
        after = self._database.free_bytes
        self._unreleased_bytes = self._space.database_bytes = after
        return after < before
