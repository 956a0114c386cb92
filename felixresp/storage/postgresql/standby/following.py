"""A recovery that goes on: a standby replays frames as the primary commits them.

After a takeover the keyspace must fit the stored checkpoint, as after a fresh load:
later checkpoints write only what is dirty, and evicted payloads are read from it. So
where the primary began a checkpoint, the standby takes one too, which writes nothing: a
*shadow*. When the primary's is stored, the shadow counts as stored; otherwise as
failed.

Payloads are read in the *base* snapshot, that of the last checkpoint that memory fits,
because the next one may replace or delete them. Each round begins another snapshot for
new frames.

A frame may be visible before PostgreSQL has replicated it. So each round checks that
the last frame is still there, and nothing is served before the takeover, which is a
synchronous commit.
"""

from __future__ import annotations

from felixresp.engine.keys.keyspace import Keyspace
from felixresp.storage.base import NoAnswer, StoreError
from felixresp.storage.checkpoint.shadow import Shadow
from felixresp.storage.formats.records import CHECK_BYTES
from felixresp.storage.postgresql.checkpoint.record_reads import Records
from felixresp.storage.postgresql.checkpoint.recovery import NO_CHECKPOINT, Recovery
from felixresp.storage.postgresql.commits import CHECKPOINT_MARK
from felixresp.storage.postgresql.standby.snapshot import Head, Snapshot
from felixresp.storage.replay import Damaged


class Diverged(StoreError):
    """Memory does not lead to what PostgreSQL has; it must be loaded again."""


class Following(Recovery):
    """Loads the last checkpoint, and then follows the primary's frames. After a
    StoreError it is of no further use."""

    def __init__(self, base: Snapshot, spare: Snapshot, keyspace: Keyspace) -> None:
        self._base, self._spare = base, spare
        self._head = base.begin(0)
        # The writing transaction and the checksum of the last frame that was replayed.
        self._last_frame: tuple[str, bytes] | None = None
        self._shadow: Shadow | None = None
        self._shadow_seq = self._shadow_bytes = 0
        keyspace.ledger.maintenance.is_standby = True
        super().__init__(base, keyspace)

    @property
    def keep_from(self) -> int:
        """The oldest frame that a later round may ask for."""
        return self._state.position.seq - 1

    @property
    def awaits_frames(self) -> bool:
        """Whether the stored checkpoint covers frames that are not written yet."""
        return self._head.state.position.seq > self._seq

    def catch_up(self) -> bool:
        """Apply all that is committed. False if that is to be tried again."""
        fresh = self._spare
        try:
            head = fresh.begin(self.last_seq)
        except NoAnswer:
            # A restore may be waiting for the base's locks, and the new snapshot behind
            # that restore.
            self._base.close()
            return False
        self._check_history(head)
        self._head = head

        # First replay the frames before the stored checkpoint. They may need payloads
        # that only the old base still has, so it must stay until then.
        if not self._replay_from(fresh, head.state.position.seq) or self.awaits_frames:
            fresh.end()
            return False

        self._base, self._spare, self._table = fresh, self._base, fresh
        if head.state.position != self._state.position:
            self._adopt_checkpoint()
        self._state = head.state
        self.keyspace.ledger.know_number(head.state.next_number - 1)
        self._spare.end()

        return self._replay_from(fresh, None)

    def take_over(self, table: Records, last: int) -> bool:
        """Continue on ``table`` as the primary, if memory has all frames up to
        ``last``, and no others. Raises StoreError."""
        if self.last_seq != max(last, self.keep_from):
            return False
        if (table.read_state() or NO_CHECKPOINT) != self._state:
            return False

        self._discard_shadow()
        self._base.end()
        self._table = table
        self.keyspace.ledger.maintenance.is_standby = False
        return True

    def restart_count(self) -> None:
        """Reset the count of replayed changes, which the server logs when it is
        ready."""
        self._replay.changes = 0

    def _check_history(self, head: Head) -> None:
        """Raise Diverged unless the new snapshot continues what was replayed so far."""
        before = self._head
        if head.frame != self._last_frame and self._last_frame is not None:
            msg = f"frame {self.last_seq} is gone"
            raise Diverged(msg)
        if head.filler != before.filler:
            msg = "felixresp restore or move has filled the store"
            raise Diverged(msg)

        # The same state from the same transaction: there is no new checkpoint.
        if head[1:3] == before[1:3]:
            return
        seq, seq_before = head.state.position.seq, before.state.position.seq
        unrelated = self._last_frame is None and head.state.epoch != before.state.epoch
        # Another PostgreSQL may have lost a checkpoint, and stored a different one.
        if (
            head.source != before.source
            or seq < seq_before
            or (seq == seq_before and unrelated)
        ):
            msg = "the checkpoint may have been replaced"
            raise Diverged(msg)

    def _replay_from(self, snapshot: Snapshot, stop: int | None) -> bool:
        """Replay the snapshot's frames below ``stop``; False if it has failed."""
        stored_seq = self._head.state.position.seq
        while stop is None or self._seq < stop:
            try:
                frames = snapshot.read_frames(self._seq)
            except NoAnswer:
                return False
            if not frames:
                break

            for number, frame, writer in frames:
                if self._seq == stop:
                    break
                marked = frame[:-CHECK_BYTES].startswith(CHECKPOINT_MARK)
                if marked and number > stored_seq:
                    self._begin_shadow()
                self._apply(number, frame)
                self._last_frame = writer, frame[-CHECK_BYTES:]
        return True

    def _begin_shadow(self) -> Shadow:
        self._discard_shadow()
        shadow = self._shadow = Shadow(self.keyspace, self.dropped)
        self._shadow_seq, self._shadow_bytes = self._seq, self.replayed_bytes
        self._replay.applied, self.dropped = shadow.changes_since, ()
        return shadow

    def _discard_shadow(self) -> None:
        """Treat the shadow checkpoint, if any, as failed: its values become dirty
        again."""
        if self._shadow is not None:
            self.dropped = self._shadow.restore_unstored()
            self._shadow = self._replay.applied = None

    def _adopt_checkpoint(self) -> None:
        """Treat the shadow checkpoint as stored, now that the primary's is."""
        seq, shadow = self._head.state.position.seq, self._shadow
        if shadow is None or self._shadow_seq != seq:
            # Old journals do not mark the frame where a checkpoint begins. Without a
            # mark, a shadow can be taken only if replay is exactly there.
            if self._seq != seq:
                msg = f"frame {seq} did not announce a checkpoint"
                raise Diverged(msg)
            shadow = self._begin_shadow()

        self._shadow = self._replay.applied = None
        self.replayed_bytes -= self._shadow_bytes
        try:
            self._replay.redo(shadow.adopt(self._base))
        except Damaged as damage:
            raise Diverged(str(damage)) from damage
        self.dropped = shadow.dropped
