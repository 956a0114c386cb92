"""When a checkpoint is taken, and what follows from one.

It starts only when every change of the engine was submitted: the state is that at one
place of the journal. One that could not be written gives back what it took, and the
next one has the state of then.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final, Protocol

from felixresp.engine.keys.keyspace import Keyspace
from felixresp.storage.base import Statistics, StoreError
from felixresp.storage.checkpoint.checkpoint import Checkpoint, Image
from felixresp.storage.formats.records import State

LATER_MAX: Final = 4  # A checkpoint may wait for this many times checkpoint-bytes.
_RETRY_MS: Final = 1000  # What failed is tried again after this time.
_LOOK_MS: Final = 1000  # A checkpoint that is due is noticed within this time.
_WRITING_MS: Final = 5  # The end of a checkpoint is noticed within this time.
_HELD_UP_S: Final = 0.02  # A commit waits so long for a checkpoint that is late.
# After this time, a journal of so many times its limit takes no new data.
_PATIENCE_MS: Final = 2000
_FAR_BEHIND: Final = 2
_MANY_KEYS: Final = 4096  # This many changed keys put a checkpoint off as far again.
_MOST_KEYS: Final = (LATER_MAX - 1) * _MANY_KEYS


class Journal(Protocol):
    """What was written since the last checkpoint, and is forgotten after the next."""

    @property
    def written_bytes(self) -> int:
        """Since it was opened."""
        ...

    @property
    def behind(self) -> bool:
        """It does not have all that was submitted."""
        ...

    @property
    def urgent(self) -> bool:
        """Nothing can go on for long without a checkpoint."""
        ...

    @property
    def short(self) -> bool:
        """It has no room ahead: a checkpoint gives some back."""
        ...

    def mark(self, *, clean: bool) -> State:
        """Where it is now; ``clean``: it ends there."""
        ...

    def forget(self, state: State) -> None:
        """A checkpoint has all that was before."""
        ...

    def look(self) -> None:
        """A checkpoint has ended, well or not: see what room there is."""
        ...


class Limits(Protocol):
    """After how much time and journal a checkpoint is due, and after how much nothing
    goes on without it."""

    @property
    def checkpoint_seconds(self) -> int: ...

    @property
    def checkpoint_bytes(self) -> int: ...

    @property
    def journal_max_bytes(self) -> int: ...


class Checkpointer:
    """The checkpoints of a store, one at a time."""

    def __init__(
        self,
        keyspace: Keyspace,
        image: Image,
        journal: Journal,
        limits: Limits,
        statistics: Statistics,
    ) -> None:
        self.failing = ""  # It says why the last checkpoint failed.
        self._keyspace = keyspace
        self._image = image
        self._journal = journal
        self._limits = limits
        self._statistics = statistics
        self._checkpoint: Checkpoint | None = None
        self._stored_bytes = 0  # A checkpoint holds this much of the journal.
        self._cut_bytes = 0  # The running checkpoint began after this much.
        self._now_ms = 0
        self._least_bytes = 0  # With less journal no checkpoint is due.
        self._due_ms: int | None = None
        self._retry_ms: int | None = None
        self._late_ms: int | None = None  # The running checkpoint is late since then.
        self._asked = False  # Another checkpoint follows the running one.
        self._dropped: Sequence[tuple[int, bool]] = ()  # A failed one gave these back.
        self._garbage_left = False

    def start(self, state: State) -> None:
        """The first checkpoint, of what was recovered. Raises WriteFailed."""
        checkpoint = Checkpoint(self._keyspace, self._image, state)
        checkpoint.finish()
        if checkpoint.failure is not None:
            raise checkpoint.failure
        checkpoint.free_nodes()
        self._garbage_left = checkpoint.garbage_left

    @property
    def running(self) -> bool:
        return self._checkpoint is not None

    @property
    def pending(self) -> bool:
        """Who asked for a checkpoint is still waiting."""
        return self._checkpoint is not None or self._asked

    @property
    def tail_bytes(self) -> int:
        """Bytes of the journal that no checkpoint holds."""
        return self._journal.written_bytes - self._stored_bytes

    @property
    def due(self) -> bool:
        if self._journal.behind:
            return False
        if self._retry_ms is not None:
            return self._retry_ms <= self._now_ms
        if self._asked or self._journal.urgent:
            return True
        tail_bytes = self.tail_bytes  # It is rarely near the limit.
        if tail_bytes >= self._least_bytes and tail_bytes >= self._limit_bytes:
            return True
        return self._due_ms is not None and self._due_ms <= self._now_ms

    @property
    def _limit_bytes(self) -> int:
        """Of the journal, until a checkpoint is due. It writes something for each key
        that changed: where these are many it comes later, or it would take more time
        than the commands since the last one."""
        limits = self._limits
        changed = min(len(self._keyspace.ledger.unsaved), _MOST_KEYS)
        limit_bytes = limits.checkpoint_bytes * (_MANY_KEYS + changed) // _MANY_KEYS
        return min(limit_bytes, limits.journal_max_bytes // 2)

    def advance(self, now_ms: int, *, all_submitted: bool) -> int | None:
        """Do a bit of it; ms until there is more to do, or None."""
        self._now_ms = now_ms
        limits = self._limits
        self._least_bytes = min(limits.checkpoint_bytes, limits.journal_max_bytes // 2)
        checkpoint = self._checkpoint
        if checkpoint is None:
            return self._wait(now_ms, all_submitted=all_submitted)
        statistics = self._statistics
        if statistics.checkpoint_began_ms < 0:
            statistics.checkpoint_began_ms = now_ms
        if checkpoint.running:
            return _WRITING_MS
        if checkpoint.started:
            statistics.checkpoint_took_ms = now_ms - statistics.checkpoint_began_ms
            self._end()
            return 0
        if not checkpoint.read_slice():
            return 0
        checkpoint.start()
        return _WRITING_MS

    def _wait(self, now_ms: int, *, all_submitted: bool) -> int | None:
        """No checkpoint is running: start one when it is due."""
        short = self._journal.short
        if not (self.tail_bytes or self._garbage_left or self._asked):
            return _RETRY_MS if short or self._journal.behind else None
        if self._due_ms is None:
            wait_ms = 0 if self._garbage_left else self._limits.checkpoint_seconds
            self._due_ms = now_ms + wait_ms * 1000
        if short and self.tail_bytes:
            self._due_ms = now_ms
        if all_submitted and self.due:
            self.cut()
            return 0
        if self._retry_ms is not None:
            return max(self._retry_ms - now_ms, 1)
        return _LOOK_MS

    def press_on(self) -> None:
        """Who writes waits a little where the journal is longer than it may be."""
        checkpoint = self._checkpoint
        if (
            checkpoint is not None
            and self.tail_bytes > self._limits.journal_max_bytes
            and not self.failing
        ):
            if self._late_ms is None:
                self._late_ms = self._now_ms
            checkpoint.press_on(_HELD_UP_S)
            self.advance(self._now_ms, all_submitted=True)

    @property
    def far_behind(self) -> bool:
        """That did not help the checkpoint enough."""
        return (
            self._late_ms is not None
            and self._now_ms - self._late_ms > _PATIENCE_MS
            and self.tail_bytes > _FAR_BEHIND * self._limits.journal_max_bytes
        )

    def ask(self) -> None:
        """One that begins now, or when the running one has ended."""
        if self._checkpoint is None:
            self.cut()
        else:
            self._asked = True

    def save(self, *, clean: bool = False) -> bool:
        """Store the state of now, and wait for it; whether that was possible."""
        self.finish()  # The running one has an older state.
        self.cut(clean=clean)
        self.finish()
        return not self.failing

    def cut(self, *, clean: bool = False) -> None:
        """Start a checkpoint: the engine is where the journal ends."""
        state = self._journal.mark(clean=clean)
        self._checkpoint = Checkpoint(self._keyspace, self._image, state, self._dropped)
        self._cut_bytes = self._journal.written_bytes
        self._asked, self._retry_ms, self._dropped = False, None, ()

    def finish(self) -> None:
        """Wait for the running one."""
        if self._checkpoint is not None:
            self._checkpoint.finish()
            self._end()

    def _end(self) -> None:
        checkpoint = self._checkpoint
        assert checkpoint is not None
        self._checkpoint = self._due_ms = None
        self._statistics.checkpoint_began_ms = -1
        if checkpoint.failure is not None:
            self._fail(checkpoint)
            return
        self.failing = ""
        self._late_ms = None
        self._statistics.checkpoints += 1
        self._garbage_left = checkpoint.garbage_left
        self._stored_bytes = self._cut_bytes
        checkpoint.free_nodes()
        self._journal.forget(checkpoint.state)
        self._journal.look()

    def _fail(self, checkpoint: Checkpoint) -> None:
        """Another one is made soon, of the state of then."""
        self._statistics.checkpoint_failures += 1
        self.failing = str(checkpoint.failure)
        self._dropped = checkpoint.give_back()
        self._asked, self._retry_ms = True, self._now_ms + _RETRY_MS
        with suppress(StoreError):  # Else the next one fails too, and says why.
            self._image.renew()
            self._journal.look()
