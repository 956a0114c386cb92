"""Give disk space back: delete spare segments, and replace the database by a copy
without its free pages.

The copy is made between two checkpoints, so it has the same records and the same
position in the journal as the database. A crash may therefore leave either file.
Checkpoints wait for the copy while they can; one that cannot wait aborts the copy.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from felixresp.config import MiB
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.storage.base import Rewrites, StoreError
from felixresp.storage.checkpoint.checkpointer import Checkpointer
from felixresp.storage.local.disk_space import DiskSpace
from felixresp.storage.local.lmdb_copy import Copy
from felixresp.storage.local.lmdb_file import CheckpointFile
from felixresp.storage.local.segments import Preallocator
from felixresp.system.out_of_memory import describe_error

_SMALL_BYTES = MiB  # A file up to this size is not copied, even on request.
_SLACK_BYTES = 16 * MiB  # A file may have this much beyond twice its records.
# On a full disk, a rewrite must save at least 1/8 of the used pages.
_SPARSE_PART: Final = 8
_UNUSED_MS: Final = 30_000  # How long space is unused before it is given back.
_DELETING_MS: Final = 60_000  # How long a request waits for deletions to be stored.
# The delay after a rewrite. It doubles with each consecutive failure, up to the
# maximum.
_RETRY_MS: Final = 30_000
_RETRY_MS_MAX: Final = 900_000
_COPYING_MS: Final = 20  # How often to look at the copy.
_WAITING_MS: Final = 1000
_NO_SPACE: Final = "the journal needed the space; free some"
_NO_ROOM_FOR_COPY: Final = "the copy has filled the disk; free some space"
_TOO_BUSY: Final = "the journal grew too fast; raise checkpoint-bytes"
# How often spare segments are deleted. As many are kept as the last interval filled.
_TRIM_MS: Final = 30_000


class SpareSegments:
    """Deletes the ready segments that a burst of writes left: periodically, and when a
    rewrite is requested."""

    def __init__(
        self, preallocator: Preallocator, space: DiskSpace, rewrites: Rewrites
    ) -> None:
        self._preallocator = preallocator
        self._space = space
        self._rewrites = rewrites
        self._asked = False
        self._trimmed_ms = self._written_bytes = 0

    def advance(self, now_ms: int, written_bytes: int) -> int | None:
        """Do one step; return the ms until the next, or None if there is no work."""
        if self._asked or self._rewrites.scheduled:
            self._asked = not self._preallocator.trim(0)
        elif now_ms - self._trimmed_ms >= _TRIM_MS:
            segments = (written_bytes - self._written_bytes) / self._space.segment_bytes
            # Round up, but keep no spare for less than a tenth of a segment.
            self._preallocator.trim(int(segments + 0.9))
            self._trimmed_ms, self._written_bytes = now_ms, written_bytes
        if self._asked:
            return _COPYING_MS
        return _WAITING_MS if self._preallocator.has_spare else None


class Rewriter:
    """Decides when to rewrite, and runs it."""

    def __init__(
        self,
        database: CheckpointFile,
        checkpointer: Checkpointer,
        space: DiskSpace,
        rewrites: Rewrites,
        keyspace: Keyspace,
    ) -> None:
        self._database = database
        self._checkpointer = checkpointer
        self._space = space
        self._rewrites = rewrites
        self._keyspace = keyspace

        self._copy: Copy | None = None
        self._now_ms = self._retry_ms = 0
        self._asked_ms: int | None = None
        self._too_large_since_ms: int | None = None
        self._too_large = False

        # The keys' size in memory, as of the running checkpoint and of the last one.
        self._snapshot_bytes = self._stored_bytes = keyspace.data_bytes
        self.measure()

    def note_snapshot(self) -> None:
        self._snapshot_bytes = self._keyspace.data_bytes

    def note_stored(self) -> None:
        self._stored_bytes = self._snapshot_bytes

    def measure(self) -> None:
        """Count the file's free pages, after it has changed."""
        database = self._database
        self._space.database_bytes = database.free_bytes
        self._space.copied_bytes = database.copied_bytes
        self._space.used_bytes = database.used_bytes
        spare_bytes = database.size_bytes - 2 * self._space.used_bytes - _SLACK_BYTES
        self._too_large = spare_bytes > 0
        # A steady load needs room for its last two checkpoints besides the records. If
        # that explains the excess, restart the wait for a rewrite.
        if spare_bytes <= 2 * database.written_bytes:
            self._too_large_since_ms = None

    def advance(self, now_ms: int) -> int | None:
        """Do one step; return the ms until the next, or None if there is no work."""
        self._now_ms = now_ms
        if self._copy is not None:
            return self._poll_copy(self._copy)

        checkpointer, asked = self._checkpointer, self._rewrites.scheduled
        checkpointer.eager = asked
        if asked:
            due = self._request_is_due()
        elif self._space.is_low and now_ms >= self._retry_ms and self._copy_pays_off():
            due = True
        elif self._too_large:
            due = self._unused_for_long()
        else:
            return None

        saving = checkpointer.pending or checkpointer.imminent
        if saving or self._database.has_readers or not due:
            return _WAITING_MS
        self._begin_rewrite()
        return _COPYING_MS

    def _copy_pays_off(self) -> bool:
        """Whether a copy fits on the disk, and would pack many half-empty pages.

        That helps a full disk twice, because the reserve grows with the used pages.
        """
        if self._checkpointer.running:
            return False
        space, size_bytes = self._space, self._copy_bytes()
        least_bytes = max(space.used_bytes // _SPARSE_PART, _SMALL_BYTES)
        if space.used_bytes - size_bytes <= least_bytes:
            return False
        return space.lacks_for_copy(size_bytes) <= space.database_bytes

    def _copy_bytes(self) -> int:
        """Estimate the size of a copy from the keys of the last checkpoint, because a
        copy also has the keys whose deletion is not stored yet."""
        if self._checkpointer.deleting:
            return self._space.used_bytes
        return self._space.used_bytes - self._database.sparse_bytes(self._stored_bytes)

    def _lacking_bytes(self) -> int:
        """Return how much space a copy lacks, after releasing the database's free pages
        if they make up the difference."""
        database, space, size_bytes = self._database, self._space, self._copy_bytes()
        if 0 < space.lacks_for_copy(size_bytes) <= database.free_bytes:
            database.release_free_pages()
            space.database_bytes = database.free_bytes
        return space.lacks_for_copy(size_bytes)

    def _request_is_due(self) -> bool:
        if self._asked_ms is None:
            self._asked_ms = self._now_ms
        waited_ms = self._now_ms - self._asked_ms
        return not self._checkpointer.deleting or waited_ms >= _DELETING_MS

    def _unused_for_long(self) -> bool:
        if self._too_large_since_ms is None:
            self._too_large_since_ms = self._now_ms
        wait_ms = _UNUSED_MS
        if self._checkpointer.tail_bytes:  # The next checkpoint may need the space.
            wait_ms = max(wait_ms, 2000 * self._space.checkpoint_seconds)
        if self._now_ms < max(self._too_large_since_ms + wait_ms, self._retry_ms):
            return False
        return not self._checkpointer.deleting

    def _begin_rewrite(self) -> None:
        self._rewrites.begin(self._now_ms)
        self._asked_ms = None

        database = self._database
        if database.size_bytes <= _SMALL_BYTES:
            self._end_rewrite("")
        elif lacking := self._lacking_bytes():
            lacking_mib = -(-lacking // MiB)
            self._end_rewrite(f"the copy needs {lacking_mib} MiB more; free some space")
        else:
            try:
                self._copy = database.copy()
            except (OSError, MemoryError) as error:
                self._end_rewrite(describe_error(error))
            else:
                self._checkpointer.postponed = True

    def _poll_copy(self, copy: Copy) -> int:
        if copy.running or self._database.has_readers:
            return _COPYING_MS

        failure = copy.failure()
        if not failure:
            try:
                self._database.replace_by(copy)
            except (OSError, StoreError) as error:
                failure = describe_error(error)
        # LMDB reports a partial write on a full disk as an I/O error.
        elif self._space.free_bytes() < MiB:
            failure = _NO_ROOM_FOR_COPY
        self._end_rewrite(failure)
        return 0

    def interrupt(self) -> None:
        """Stop the copy, if there is one, and schedule the rewrite again."""
        if self._copy is not None:
            self._discard_copy(needs_space=self._space.is_low)
            self._rewrites.began_ms, self._rewrites.scheduled = -1, True

    def abort_copy(self, *, needs_space: bool) -> bool:
        """Fail the rewrite, because the journal needs space or a checkpoint; return
        whether a copy was running."""
        if self._copy is None:
            return False
        self._discard_copy(needs_space=needs_space)
        self._end_rewrite(_NO_SPACE if needs_space else _TOO_BUSY)
        return True

    def _discard_copy(self, *, needs_space: bool = False) -> None:
        copy, self._copy = self._copy, None
        self._checkpointer.postponed = False
        if copy is not None:
            with suppress(OSError):  # The file is gone, or the next start removes it.
                copy.discard(needs_space=needs_space)

    def _end_rewrite(self, failure: str) -> None:
        self._discard_copy()
        rewrites = self._rewrites
        rewrites.end(self._now_ms, failed=bool(failure))
        self._too_large_since_ms = None
        self._retry_ms = self._now_ms + _RETRY_MS
        self.measure()

        if failure:
            delay_ms = min(_RETRY_MS << min(rewrites.failures - 1, 16), _RETRY_MS_MAX)
            self._retry_ms = self._now_ms + delay_ms
            self._keyspace.ledger.notices.append(
                f"the database was not rewritten: {failure}"
            )
