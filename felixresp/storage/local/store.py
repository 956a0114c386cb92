"""The store of one machine: a journal, checkpointed into LMDB.

Invariant: the database holds the state at a position of the journal, and the
journal every frame from there on. A frame is durable before ``submit`` returns.
A checkpoint starts only when every change of the engine was submitted.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from struct import Struct
from typing import Final

from felixresp.config import MiB, Settings
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.recovery import evict_idle_groups
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.nodes import Node
from felixresp.engine.streams.stream import Stream
from felixresp.storage.base import (
    Batch,
    Corrupt,
    Failure,
    Recovered,
    Statistics,
    StoreError,
)
from felixresp.storage.checkpoint.checkpointer import Checkpointer
from felixresp.storage.checkpoint.image import WriteFailed
from felixresp.storage.formats.codec import encode_changes
from felixresp.storage.formats.frames import (
    BLOCK_BYTES,
    Position,
    segment_numbers,
    segment_path,
)
from felixresp.storage.formats.records import State
from felixresp.storage.local.disk import Disk, Lock, is_full
from felixresp.storage.local.disk_space import LOOK_BYTES, DiskSpace
from felixresp.storage.local.file_systems import describe_file_system
from felixresp.storage.local.journal_reader import Found, JournalReader
from felixresp.storage.local.lmdb_file import CheckpointFile, database_path
from felixresp.storage.local.redis_files import describe_redis_files
from felixresp.storage.local.segments import JournalWriter, Preallocator, make_short
from felixresp.storage.local.sync_marker import (
    SyncMarker,
    refuse_lost_database,
    refuse_lost_end,
)
from felixresp.storage.replay import Damaged, Replay
from felixresp.system.gc_tuning import gc_paused

# The fields are the partition, epoch and length of the changes.
_BATCH: Final = Struct("<IQQ")
_pack_batch: Final = _BATCH.pack
_RETRY_MS: Final = 1000  # What has no room is tried again after this time.
_HELD_BYTES_MAX: Final = MiB  # Changes that wait for room are no larger.
_RESERVE: Final = 0.25  # The last segment keeps this part for lapses and the like.


class JournalStore:
    """Implements storage.base.Store."""

    partitions = 1

    def __init__(
        self, directory: Path, settings: Settings, disk: Disk | None = None
    ) -> None:
        self.on_durable: Callable[[int], None] = lambda _: None
        self.on_failure: Callable[[Failure], None] = lambda _: None
        self.statistics = Statistics()
        self.place = str(directory)
        self._directory = directory
        self._settings = settings
        self._disk = disk or Disk()
        self._epoch = 0
        self._acquired = False
        self._seq = 0
        self._held_ms = 0
        self._notices: list[str] = []  # The operator is told these after the opening.
        # What was deleted may make room, once it is stored: wait for that.
        self._hurry = False
        self._broken = False
        self._opened = False
        # These batches have a number, and no room on the disk yet: heads and changes.
        self._held: deque[tuple[bytes, bytes]] = deque()
        self._looked_bytes = 0  # So much was written when the room was looked at.

    # --- opening

    def open(self, keyspace: Keyspace) -> Recovered:
        self._lock = Lock(self._directory, self._disk)
        database: CheckpointFile | None = None
        try:
            path = database_path(self._directory)
            if not path.exists():
                refuse_lost_database(self._directory, path)
            database = self._database = CheckpointFile(self._directory)
            with gc_paused():
                return self._recover(keyspace)
        except OSError as exc:
            self._give_up(database)
            what = "; free some space and start again" if is_full(exc) else ""
            msg = f"cannot use {self._directory}: {exc}{what}"
            raise StoreError(msg) from exc
        except StoreError:
            self._give_up(database)
            raise

    def _give_up(self, database: CheckpointFile | None) -> None:
        if database is not None:
            database.close()
        self._lock.release()

    def _recover(self, keyspace: Keyspace) -> Recovered:
        self._keyspace = keyspace
        self._notices += [
            describe_file_system(self._directory),
            describe_redis_files(self._directory),
            self._database.describe_limit(),
        ]
        keyspace.ledger.notices += filter(None, self._notices)
        self._notices.clear()
        state = self._database.read_state()
        numbers = segment_numbers(self._directory)
        tail: JournalReader | None = None
        if state is not None:
            self._database.load(keyspace)
            keyspace.ledger.know_number(state.next_number - 1)
        replay = Replay(keyspace, self.read)
        if state is not None:
            tail = JournalReader(self._directory, state.position, clean=state.clean)
            self._replay(tail, replay)
            refuse_lost_end(self._directory, tail.end)
        else:
            path = database_path(self._directory)
            refuse_lost_database(self._directory, path)
            # LMDB made the file and its folder; the folder's own place is synced with
            # the first segment.
            self._disk.sync_directory(path.parent)
        next_seq = tail.end.seq if tail is not None else 1
        old = state or State(Position(1, 0, 0), 1, 0, clean=True)
        torn_bytes = tail.torn_bytes if tail is not None else 0
        clean = old.clean and next_seq == old.position.seq and not torn_bytes
        self._epoch = old.epoch + 1
        self._start(next_seq, max([old.position.segment, *numbers]) + 1, numbers)
        return replay.recovered(clean=clean, torn_bytes=torn_bytes)

    def _start(self, next_seq: int, number: int, old: list[int]) -> None:
        """A new segment and a checkpoint that starts in it; the rest is free."""
        for path in self._directory.glob("filling-*"):
            self._disk.remove(path)
        segment = make_short(self._directory, number, self._disk)
        position = Position(next_seq, number, BLOCK_BYTES)
        self._room = DiskSpace(self._directory, self._disk, self._settings)
        self._checkpointer = Checkpointer(
            self._keyspace, self._database, self, self._room, self.statistics
        )
        try:
            self._checkpointer.start(self._state(position))
        except WriteFailed as failure:
            msg = f"{failure}; {failure.next_step}"
            raise StoreError(msg) from None
        # From now on a database without a checkpoint is noticed.
        reached = SyncMarker(self._directory, self._disk, position)
        self._acquired = False
        self._preallocator = Preallocator(
            self._directory, self._room, number + 1, self._disk
        )
        self._preallocator.recycle(
            [segment_path(self._directory, used) for used in old]
        )
        self._writer = JournalWriter(
            self._directory,
            self._preallocator,
            self._disk,
            self.statistics,
            position=position,
            segment=segment,
            reached=reached,
            synced=self._settings.durability != "none",
        )
        self._looked_bytes = 0
        self._check_disk_space()
        self._keyspace.ledger.cache.shrink(self._settings.cache_max_bytes)
        self._opened = True

    def _replay(self, tail: JournalReader, replay: Replay) -> None:
        for found in tail:
            at, payload = 0, found.payload
            while at < len(payload):
                try:
                    _, _, length = _BATCH.unpack_from(payload, at)
                    at += _BATCH.size
                    replay.apply(payload[at : at + length])
                except Damaged as exc:
                    raise _damaged(found, str(exc)) from exc
                at += length
            self._keyspace.ledger.seal()

    # --- the store's interface

    def acquire(self, partition: int) -> int:  # noqa: ARG002 - there is only one
        if self._acquired:
            self._epoch += 1
            self._checkpointer.save()
        self._acquired = True
        return self._epoch

    def begin(self, batches: Sequence[Batch]) -> bool:
        if self._checkpointer.due or batches[0].epoch != self._epoch:
            return False
        return self._append(batches[0])

    def submit(self, batches: Sequence[Batch]) -> int:
        if batches:
            if batches[0].epoch != self._epoch:
                self.on_failure(Failure([0], unknown=False))
                return self._seq
            if not self._append(batches[0]):
                self._undo()
                return self._seq
        try:
            self._writer.sync()
        except OSError:
            self._broken = True
            raise
        self.on_durable(self._seq - len(self._held))
        if self._writer.written_bytes - self._looked_bytes >= LOOK_BYTES:
            self._check_disk_space()
        # Every change was submitted: a checkpoint may start.
        if batches and self._checkpointer.due and not self._checkpointer.running:
            self._checkpointer.cut()
        return self._seq

    def keep_up(self) -> None:
        self._writer.note()
        if (
            self.urgent
            and self._checkpointer.running
            and not self._checkpointer.failing
        ):
            self._hurry = False
            self._checkpointer.finish()
        else:
            self._checkpointer.press_on()

    def _append(self, batch: Batch) -> bool:
        """There is one partition, so one batch is all there is. False where it is large
        and has no room: a small one is held until there is some."""
        data = encode_changes(batch.changes, batch.encoded)
        head = _pack_batch(batch.partition, batch.epoch, len(data))
        if self._held or not self._write(head, data):
            if len(data) > _HELD_BYTES_MAX:
                return False
            self._held.append((head, data))
        self._seq += 1
        return True

    def _write(self, head: bytes, data: bytes) -> bool:
        """False when it has to wait until there is room."""
        while True:
            try:
                self._writer.append(head, data)
            except OSError as error:
                if not is_full(error):
                    self._broken = True
                    raise
            else:
                return True
            if not self._make_room():
                return False

    def _make_room(self) -> bool:
        """For a frame that does not fit. False when nothing can be given up for it."""
        if self._preallocator.give_room():
            return True
        if not self._checkpointer.running:
            return False
        self._checkpointer.finish()  # It gives back segments.
        return not self._checkpointer.failing

    def _undo(self) -> None:
        """The server goes on from what is stored, without the changes that have no
        room. Who waits for them is not answered."""
        line = f"{self._directory} has no room for a change that large: it is undone"
        self._notices.append(line)
        self._checkpointer.finish()
        self._close_files()
        self.on_failure(Failure([0], unknown=False))

    def _write_held(self) -> None:
        while self._held and self._write(*self._held[0]):
            self._held.popleft()
        self.submit([])
        self._writer.note()

    def _check_disk_space(self) -> None:
        was_short = self._room.short
        written_bytes = self._writer.written_bytes
        self._room.look(
            self._checkpointer.tail_bytes, written_bytes - self._looked_bytes
        )
        self._looked_bytes = written_bytes
        if self._room.short and not was_short:
            self._hurry = True

    def read(self, stream: Stream, nodes: Iterable[Node]) -> None:
        self._database.read(stream.number, nodes, self._keyspace.ledger.cache)

    def evict_groups(self, streams: Iterable[Stream], now_ms: int) -> None:
        # With no checkpoint running, what did not change since the last is stored.
        if not self._checkpointer.running:
            for stream in streams:
                evict_idle_groups(stream, now_ms)

    def read_groups(self, groups: Iterable[Group]) -> None:
        self._database.read_groups(groups)

    def writable(self) -> bool:
        if self._checkpointer.far_behind or self._preallocator.lacking:
            return False
        return not (self._checkpointer.failing or self._room.short or self._held)

    def exhausted(self) -> bool:
        if self._held:
            return True
        if self._preallocator.failure is None or self._preallocator.ready:
            return False
        return self._writer.room_bytes < _RESERVE * self._room.segment_bytes

    def trouble(self) -> str:
        if self._checkpointer.failing or self.writable():
            return self._checkpointer.failing
        if self._checkpointer.far_behind:
            return "the journal is far beyond journal-max-bytes, as the disk is slow"
        self._check_disk_space()  # A segment that failed may have told first.
        if self._room.short:
            return self._room.describe()
        failure = self._preallocator.failure
        return f"no segment: {str(failure) or repr(failure)}"

    def tick(self, now_ms: int, *, all_submitted: bool = False) -> int | None:
        if self._writer.written_bytes:  # An empty store takes next to nothing.
            self._preallocator.tick(now_ms)
        if self._held and now_ms >= self._held_ms:
            self._held_ms = now_ms + _RETRY_MS
            self._write_held()
        if self._room.short:
            self._check_disk_space()
        delay_ms = self._checkpointer.advance(now_ms, all_submitted=all_submitted)
        self._keyspace.ledger.cache.shrink(self._settings.cache_max_bytes)
        return delay_ms

    @property
    def journal_bytes(self) -> int:
        return self._checkpointer.tail_bytes

    @property
    def saving(self) -> bool:
        return self._checkpointer.pending

    def rest(self) -> None:
        with suppress(StoreError):  # The next checkpoint tries again, or says why not.
            self._database.reopen()

    def checkpoint(self, *, wait: bool) -> bool:
        if self._held:
            return False
        if wait:
            return self._checkpointer.save()
        self._checkpointer.ask()
        return True

    def close(self) -> None:
        if self._opened:
            if not self._broken:
                self._checkpointer.save(clean=True)
            self._close_files()

    def _close_files(self) -> None:
        self._opened = False
        self._held.clear()
        self._preallocator.close()
        self._writer.close()
        self._database.close()
        self._lock.release()

    @property
    def image(self) -> CheckpointFile:
        return self._database

    # --- the journal, as checkpoints see it

    @property
    def written_bytes(self) -> int:
        return self._writer.written_bytes

    @property
    def behind(self) -> bool:
        return bool(self._held)

    @property
    def urgent(self) -> bool:
        """The next segments, or room, have to be those that a checkpoint gives back."""
        if self._hurry:
            return True
        preallocator = self._preallocator
        return (
            preallocator.failure is not None
            and preallocator.lacking
            and self._writer.has_used
        )

    @property
    def short(self) -> bool:
        return self._preallocator.failure is not None or self._room.short

    def mark(self, *, clean: bool) -> State:
        self._database.is_tight = self._room.short
        return self._state(self._writer.position, clean=clean)

    def forget(self, state: State) -> None:
        self._writer.recycle(state.position)

    def look(self) -> None:
        self._room.database_bytes = self._database.free_bytes
        self._check_disk_space()

    def _state(self, position: Position, *, clean: bool = False) -> State:
        return State(position, self._keyspace.ledger.next_number, self._epoch, clean)


def _damaged(found: Found, what: str) -> Corrupt:
    msg = f"{found.path}: frame at offset {found.offset}: {what}: restore a backup"
    return Corrupt(msg)
