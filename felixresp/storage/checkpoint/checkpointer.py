"""Checkpoint scheduling: when to start one, backpressure, and retries.

A checkpoint starts only when every change of the engine was submitted, so that its
state matches one journal position. A failed checkpoint marks its data dirty again, and
the next one stores the state at its own time.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, Protocol

from felixresp.engine.keys.keyspace import Keyspace
from felixresp.storage.base import Statistics, StoreError
from felixresp.storage.checkpoint.checkpoint import Checkpoint, Image
from felixresp.storage.checkpoint.image import WriteFailed
from felixresp.storage.formats.records import State
from felixresp.system.liveness import may_block
from felixresp.system.out_of_memory import NO_MEMORY

# A checkpoint can be deferred to this multiple of checkpoint-bytes.
LATER_MAX: Final = 4
_RETRY_MS: Final = 1000  # Delay before a failed checkpoint is retried.
_POLL_MS: Final = 1000  # How often to check whether a checkpoint is due.
_WRITING_MS: Final = 5  # How often to check whether the writer thread has finished.
_THROTTLE_S: Final = 0.02  # Throttle: a commit's wait for a late checkpoint.
# Writes are refused once a checkpoint is late for _LATE_MS_MAX and the journal exceeds
# _FAR_BEHIND times its limit.
_LATE_MS_MAX: Final = 2000
_FAR_BEHIND: Final = 2
# Every _MANY_KEYS dirty keys defer a checkpoint by another checkpoint-bytes.
_MANY_KEYS: Final = 4096
_DIRTY_KEYS_MAX: Final = (LATER_MAX - 1) * _MANY_KEYS

# In the background, the compaction of large collections' deltas copies at most
# _COMPACTED_BYTES for each checkpoint, and _COMPACTED_PAGES pages in one step.
_COMPACTED_BYTES: Final = 4 * 1024 * 1024
_COMPACTED_PAGES: Final = 32


class Journal(Protocol):
    """The write-ahead log as the checkpointer sees it; checkpoints truncate it."""

    @property
    def written_bytes(self) -> int:
        """Bytes written since the journal was opened."""
        ...

    @property
    def behind(self) -> bool:
        """Whether some submitted changes are not written yet."""
        ...

    @property
    def urgent(self) -> bool:
        """Whether writes will soon stall without a checkpoint."""
        ...

    @property
    def low_on_space(self) -> bool:
        """Whether space is low; a checkpoint frees some."""
        ...

    def has_room(self, size_bytes: int) -> bool:
        """Tell whether a checkpoint may write this much more, even from the reserve."""
        ...

    def make_room(self) -> bool:
        """Free space for a checkpoint that did not fit; return whether to retry now."""
        ...

    def mark(self, *, clean: bool) -> State:
        """Return the state at the current position; ``clean`` for a shutdown."""
        ...

    def forget(self, state: State) -> None:
        """Discard everything before ``state``, which is now checkpointed."""
        ...

    def recheck_space(self) -> None:
        """Recheck the free space after a checkpoint succeeded or failed."""
        ...


class Limits(Protocol):
    """The time and journal size that trigger a checkpoint, and the journal's limit."""

    @property
    def checkpoint_seconds(self) -> int: ...

    @property
    def checkpoint_bytes(self) -> int: ...

    @property
    def journal_max_bytes(self) -> int: ...


class Checkpointer:
    """Runs a store's checkpoints, one at a time."""

    def __init__(
        self,
        keyspace: Keyspace,
        image: Image,
        journal: Journal,
        limits: Limits,
        statistics: Statistics,
    ) -> None:
        self.failing = ""  # Why the last checkpoint failed; empty if it did not.
        # A rewrite is copying the database, so checkpoints wait as long as they can.
        self.postponed = False
        self.held = False  # A backup chooses when the next checkpoint begins.
        # Called once when the running checkpoint ends: with its state, or with None if
        # it failed.
        self.on_end: Callable[[State | None], None] | None = None
        # A rewrite is requested, so compacted deltas are stored without delay.
        self.eager = False

        self._keyspace = keyspace
        self._image = image
        self._journal = journal
        self._limits = limits
        self._statistics = statistics

        self._checkpoint: Checkpoint | None = None
        self._stored_bytes = 0  # Journal bytes covered by the last checkpoint.
        self._snapshot_bytes = 0  # Journal bytes when the running checkpoint began.
        self._now_ms = 0
        self._floor_bytes = 0  # Cheap lower bound of _limit_bytes.

        self._due_ms: int | None = None
        self._retry_ms: int | None = None
        # A checkpoint has failed since the last advance(). _now_ms may be long out of
        # date then, so the next advance() restarts the retry delay.
        self._just_failed = False
        # Since when writers have been throttled for a checkpoint that is late.
        self._late_since_ms: int | None = None
        self._requested = False  # Another checkpoint is to follow the running one.

        # The dropped values of a failed checkpoint, which the next one must delete.
        self._dropped: Sequence[tuple[int, bool]] = ()
        self._garbage_left = False
        # What background compaction has copied since the last snapshot.
        self._compacted_bytes = 0

        # The statistics outlive a reload of the store, and may still show old failures.
        self._forget_failures()

    def write_now(self, state: State) -> bool:
        """Write a checkpoint in recovery; return False if there is no space for it.

        Raises WriteFailed, or StoreError.
        """
        checkpoint = Checkpoint(self._keyspace, self._image, state, self._dropped)
        checkpoint.finish()
        if checkpoint.failure is None:
            checkpoint.free_nodes()
            self._garbage_left, self._dropped = checkpoint.garbage_left, ()
            return True

        if not checkpoint.failure.lacks_space:
            raise checkpoint.failure
        self._dropped = checkpoint.restore_unstored()
        self._image.renew()
        return False

    def inherit(self, dropped: Sequence[tuple[int, bool]]) -> None:
        """Have the next checkpoint delete these values, given as (number, has
        parts)."""
        self._dropped = dropped

    @property
    def running(self) -> bool:
        return self._checkpoint is not None

    @property
    def pending(self) -> bool:
        """Whether a checkpoint is running or requested."""
        return self._checkpoint is not None or self._requested

    @property
    def can_begin(self) -> bool:
        """Whether a checkpoint could begin now, once every change is submitted."""
        if self._journal.behind or self._keyspace.ledger.abandoned:
            return False
        return not (self.running or self.postponed)

    @property
    def deleting(self) -> bool:
        """Whether the next checkpoints delete records even if nothing changes."""
        compacting = (
            self._compacted_bytes or self._keyspace.ledger.maintenance.compacting
        )
        return self._garbage_left or (self.eager and bool(compacting))

    @property
    def tail_bytes(self) -> int:
        """Journal bytes that no checkpoint covers."""
        return self._journal.written_bytes - self._stored_bytes

    @property
    def due(self) -> bool:
        if self._journal.behind or self._keyspace.ledger.abandoned:
            return False

        # A rewrite or a backup wants checkpoints to wait: start one only if the journal
        # needs it urgently, or has grown too long.
        if self.postponed or (self.held and self._retry_ms is None):
            limits = self._limits
            late_bytes = limits.journal_max_bytes
            if self.postponed:
                late_bytes = min(LATER_MAX * limits.checkpoint_bytes, late_bytes // 2)
            return self._journal.urgent or self.tail_bytes >= late_bytes

        if self._retry_ms is not None:
            return self._retry_ms <= self._now_ms
        if self._requested or self._journal.urgent:
            return True

        # The journal is rarely near the limit, so test the cheap lower bound first.
        tail_bytes = self.tail_bytes
        if tail_bytes >= self._floor_bytes and tail_bytes >= self._limit_bytes:
            return True
        return self._due_ms is not None and self._due_ms <= self._now_ms

    @property
    def imminent(self) -> bool:
        """Whether a checkpoint is due and has changes to store. One without changes can
        be due and yet never begin."""
        return self.tail_bytes > 0 and self.due

    @property
    def _limit_bytes(self) -> int:
        """The journal size at which a checkpoint is due.

        A checkpoint writes a record for each dirty key. With many dirty keys it is
        deferred, or it would cost more than the commands since the last one.
        """
        limits = self._limits
        changed = min(len(self._keyspace.ledger.unsaved), _DIRTY_KEYS_MAX)
        limit_bytes = limits.checkpoint_bytes * (_MANY_KEYS + changed) // _MANY_KEYS
        return min(limit_bytes, limits.journal_max_bytes // 2)

    def advance(self, now_ms: int, *, all_submitted: bool) -> int | None:
        """Do one step; return the ms until the next, or None if there is no work."""
        self._now_ms = now_ms
        if self._just_failed and self._retry_ms is not None:
            # The whole delay must pass: it shows whether freed disk space stays free.
            self._retry_ms = now_ms + _RETRY_MS
        self._just_failed = False

        limits = self._limits
        self._floor_bytes = min(limits.checkpoint_bytes, limits.journal_max_bytes // 2)
        checkpoint = self._checkpoint
        if checkpoint is None:
            return self._start_if_due(now_ms, all_submitted=all_submitted)

        statistics = self._statistics
        if statistics.checkpoint_began_ms < 0:
            statistics.checkpoint_began_ms = now_ms
        grown_bytes = self._journal.written_bytes - self._snapshot_bytes
        checkpoint.is_urgent = (
            grown_bytes > self._floor_bytes
            or self._journal.low_on_space
            or bool(self.failing)
        )

        if not checkpoint.read_slice():
            return 0
        if not checkpoint.started:
            checkpoint.start()
        elif not checkpoint.running:
            statistics.checkpoint_took_ms = now_ms - statistics.checkpoint_began_ms
            self._end_checkpoint()
            return 0
        return _WRITING_MS

    def _start_if_due(self, now_ms: int, *, all_submitted: bool) -> int | None:
        """While no checkpoint is running, start one if it is due."""
        low_on_space = self._journal.low_on_space
        # A compaction is how a large collection frees the space of deleted members.
        has_room = not low_on_space or self._journal.has_room(_COMPACTED_BYTES)
        if has_room and not (self.failing or self.due) and self._compact():
            return 0

        unstored = self.tail_bytes or self._compacted_bytes
        if not (unstored or self._garbage_left or self._requested):
            return _RETRY_MS if low_on_space or self._journal.behind else None

        if self._due_ms is None:
            wait_ms = 0 if self._garbage_left else self._limits.checkpoint_seconds
            self._due_ms = now_ms + wait_ms * 1000
        # Store compacted deltas at once if the server is idle or a rewrite waits.
        # Otherwise each 4 MiB of a compaction would wait for checkpoint-seconds.
        hasten = self._compacted_bytes > 0 and (self.eager or not self.tail_bytes)
        if hasten or (low_on_space and self.tail_bytes):
            self._due_ms = now_ms

        if all_submitted and self.due:
            self.begin()
            return 0
        if self._retry_ms is not None:
            return max(self._retry_ms - now_ms, 1)
        return _POLL_MS

    def _compact(self) -> bool:
        """Advance the compaction of large collections; return whether there was work.

        Writes to a collection advance it too, but they may have stopped.
        """
        maintenance, before = self._keyspace.ledger.maintenance, self._compacted_bytes
        for _ in range(_COMPACTED_PAGES):
            if maintenance.compacting and self._compacted_bytes < _COMPACTED_BYTES:
                self._compacted_bytes += maintenance.compact_page() + 1
        return self._compacted_bytes > before

    def throttle(self) -> None:
        """Throttle writers briefly while the journal exceeds journal-max-bytes."""
        checkpoint = self._checkpoint
        if (
            checkpoint is not None
            and self.tail_bytes > self._limits.journal_max_bytes
            and not self.failing
        ):
            if self._late_since_ms is None:
                self._late_since_ms = self._now_ms
            checkpoint.throttle(_THROTTLE_S)
            self.advance(self._now_ms, all_submitted=True)

    @property
    def far_behind(self) -> bool:
        """Whether throttling has failed to let the checkpoint catch up."""
        return (
            self._late_since_ms is not None
            and self._now_ms - self._late_since_ms > _LATE_MS_MAX
            and self.tail_bytes > _FAR_BEHIND * self._limits.journal_max_bytes
        )

    def hasten(self) -> None:
        """Make a checkpoint due now, if the journal has anything to store."""
        if self.tail_bytes:
            self._due_ms = self._now_ms

    def request(self) -> None:
        """Have a checkpoint begin as soon as every change is submitted."""
        self._requested = True

    def ask(self) -> None:
        """Begin a checkpoint now. If one is running, or a rewrite or backup holds
        checkpoints back, request it for later."""
        if self._checkpoint is None and not (self.postponed or self.held):
            self.begin()
        else:
            self._requested = True

    def save(self, *, clean: bool = False) -> bool:
        """Checkpoint the current state synchronously; return whether it succeeded."""
        self.finish()  # The running one has an older state.
        self._requested = True
        while self._requested:
            self.begin(clean=clean)
            self.finish()
            if self._retry_ms is not None:
                return False
        return True

    def begin(self, *, clean: bool = False) -> None:
        """Start a checkpoint. The engine's state must match the journal's end."""
        state = self._journal.mark(clean=clean)
        self._checkpoint = Checkpoint(self._keyspace, self._image, state, self._dropped)
        self._snapshot_bytes = self._journal.written_bytes
        self._compacted_bytes = 0
        self._requested, self._retry_ms, self._dropped = False, None, ()

    def finish(self) -> None:
        """Wait for the running checkpoint."""
        if self._checkpoint is not None:
            with may_block():
                self._checkpoint.finish()
            self._end_checkpoint()

    def cancel(self) -> None:
        """Cancel the running checkpoint, because the keyspace is being discarded."""
        if self._checkpoint is not None:
            self._checkpoint.cancel()

    def _end_checkpoint(self) -> None:
        """Act on the outcome of the checkpoint whose writer has ended."""
        checkpoint = self._checkpoint
        assert checkpoint is not None
        if checkpoint.failure is not None:
            # Do this before clearing _checkpoint. If it raises, no later checkpoint may
            # begin: it would lack these values, and yet discard the journal that has
            # them.
            self._dropped = checkpoint.restore_unstored()

        self._checkpoint = self._due_ms = None
        self._statistics.checkpoint_began_ms = -1
        on_end, self.on_end = self.on_end, None
        if on_end is not None:
            on_end(checkpoint.state if checkpoint.failure is None else None)

        if checkpoint.failure is not None:
            self._schedule_retry(checkpoint.failure)
            return

        self._forget_failures()
        self._late_since_ms = None
        self._statistics.checkpoints += 1
        self._garbage_left = checkpoint.garbage_left
        self._stored_bytes = self._snapshot_bytes

        # Only now that the checkpoint is durable may its nodes be evicted and the
        # journal before it be discarded: until now, there was no other copy.
        checkpoint.free_nodes()
        self._journal.forget(checkpoint.state)
        self._journal.recheck_space()

    def _schedule_retry(self, failure: WriteFailed) -> None:
        """Request another checkpoint: at once if space could be freed for it, otherwise
        after a delay, and with the failure recorded."""
        self._requested = True
        # If the database cannot be reopened, the retry fails too and reports why.
        with suppress(StoreError):
            self._image.renew()
        if failure.lacks_space and self._journal.make_room():
            return

        self.failing = str(failure)
        self._retry_ms = self._now_ms + _RETRY_MS
        self._just_failed = True
        self._journal.recheck_space()

        is_full = failure.lacks_space and self._journal.low_on_space
        is_shortage = is_full or NO_MEMORY in self.failing
        self._statistics.checkpoint_error = "" if is_shortage else self.failing
        self._statistics.checkpoint_failures += 1

    def _forget_failures(self) -> None:
        self.failing = self._statistics.checkpoint_error = ""
        self._statistics.checkpoint_failures = 0
