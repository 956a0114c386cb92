"""BACKUP: stream a snapshot to a client, which writes it to a file.

The client requests a checkpoint and then reads it in chunks while the server keeps
running. Until then the store must keep the snapshot's pages or rows, and grows, so
only one backup runs at a time, and a slow one is aborted.

For a backup of several shards, the client pauses writes on all of them, so that their
snapshots show one moment (cli/shards/snapshots.py). Other checkpoints are held back
beforehand, so that the backup's can begin at once. That checkpoint is written after the
pause, and opened for reading before the next one replaces it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from enum import Enum, auto
from itertools import chain
from typing import TYPE_CHECKING

from felixresp.commands.error_texts import CommandError, save_failed
from felixresp.config import MiB
from felixresp.log import log_line
from felixresp.server.backup_pause import BackupPause
from felixresp.server.failover.stored_rows import rows_for_backup
from felixresp.storage.base import Corrupt, NoAnswer
from felixresp.storage.checkpoint.backup_file import UserRows, write_chunks
from felixresp.storage.checkpoint.checkpointer import Checkpointer
from felixresp.storage.checkpoint.image import Reader
from felixresp.storage.formats.records import State
from felixresp.storage.local.store import JournalStore
from felixresp.storage.shared import SharedStore
from felixresp.system.out_of_memory import describe_error

if TYPE_CHECKING:
    from felixresp.server.dataset import Dataset

_IDLE_TIMEOUT_MS = 60_000
_HOLD_MS = 5000  # How long checkpoints are held back for a silent client.
_GROWTH_BYTES = 1024 * MiB

_BACKUP_RUNNING = b"ERR Another client makes a backup: wait until it is done"
_BACKUP_NOT_BEGUN = b"ERR There is no backup to read: begin with BACKUP START"
_PRUNING = b"TRYAGAIN The shard is still dropping the keys that a split has moved"
_NOT_RESUMED = b"ERR The backup has no snapshot until BACKUP RESUME has returned 1"


class _Step(Enum):
    STARTED = auto()  # The backup may read any checkpoint from now on.
    PREPARING = auto()
    PAUSED = auto()
    RESUMED = auto()


class Backups:
    def __init__(self, dataset: Dataset) -> None:
        self.pause = BackupPause()
        self._dataset = dataset
        self._step = _Step.STARTED
        self._client_id = 0  # The client that is making a backup; 0 for none.
        self._chunks: Iterator[bytes | None] | None = None
        self._keyspace: object = None  # The keyspace whose checkpoint was requested.
        self._resources = ExitStack()
        self._last_request_ms = self._size_bytes = 0
        self._abort_error = b""  # Why the last backup was aborted.

    def begin(self, client_id: int, now_ms: int) -> None:
        """Start a backup. The caller then starts the checkpoint that ``read``
        returns."""
        abandoned = now_ms - self._last_request_ms > _IDLE_TIMEOUT_MS
        if self._client_id not in (0, client_id) and not abandoned:
            raise CommandError(_BACKUP_RUNNING)
        # A restore would refuse a file that still has keys of other shards.
        if not self._dataset.pruned:
            raise CommandError(_PRUNING)

        self.end(self._client_id)
        self._client_id, self._last_request_ms = client_id, now_ms
        self._keyspace = self._dataset.keyspace

    def check_owner(self, client_id: int) -> None:
        """Raise CommandError unless this client has a backup in progress."""
        is_reloaded = self._dataset.keyspace is not self._keyspace
        if self._client_id == client_id and self._chunks is None and is_reloaded:
            # The reload has lost the request for a checkpoint.
            self._abort("the server has loaded its data again")
        if self._client_id != client_id:
            raise CommandError(self._abort_error or _BACKUP_NOT_BEGUN)

    def prepare(self, client_id: int, now_ms: int) -> bool:
        """Hold back other checkpoints. Return whether the snapshot could begin now."""
        self.check_owner(client_id)
        self._drop_snapshot()
        self._step, self._last_request_ms = _Step.PREPARING, now_ms

        checkpointer = self._checkpointer
        if checkpointer.failing:
            raise CommandError(save_failed(self._dataset.store.write_error()))
        checkpointer.held = True
        return self._can_pause(now_ms) and not checkpointer.imminent

    def take_snapshot(
        self, client_id: int, now_ms: int, lift: Callable[[], None]
    ) -> int | None:
        """Begin the checkpoint if that is possible, and return until when the caller
        must pause writes. ``lift`` ends that pause early."""
        # Commit before the check below, as a commit may itself begin a checkpoint.
        self._dataset.committer.commit()
        if client_id != self._client_id or not self._can_pause(now_ms):
            return None

        self._checkpointer.begin()
        self._checkpointer.on_end = self._open_snapshot
        self._dataset.tick_soon()
        self._step = _Step.PAUSED
        return self.pause.begin(now_ms, lift)

    def resume(self, client_id: int, now_ms: int) -> bool:
        """End the pause of writes. Return False if it had ended already."""
        self.check_owner(client_id)
        if has_lasted := self.pause.end(now_ms):
            self._step = _Step.RESUMED
        return has_lasted

    def read(self, client_id: int, now_ms: int) -> bytes | None:
        """The next chunk: empty at the end, None while it is not there yet."""
        self.check_owner(client_id)
        if self._step in (_Step.PREPARING, _Step.PAUSED):
            raise CommandError(_NOT_RESUMED)
        self._last_request_ms = now_ms

        if self._chunks is None:
            if self._step is _Step.RESUMED:
                return None
            if self._dataset.save_requested:
                if error := self._dataset.store.write_error():
                    raise CommandError(save_failed(error))
                return None
            try:
                self._chunks = self._begin_reading()
            except NoAnswer:  # The next checkpoint has begun already.
                return None

        try:
            chunk = next(self._chunks, b"")
        except Exception as failure:  # Any failure ends only the backup.
            self._fail(failure)
            raise CommandError(self._abort_error) from None

        if chunk == b"":
            self.end(client_id)
        elif chunk:
            # Once a chunk has arrived, PostgreSQL keeps the snapshot too, so other
            # checkpoints may run again.
            self._release_checkpoints()
        return chunk

    def end(self, client_id: int) -> None:
        """End the client's backup, if it has one."""
        if client_id == self._client_id:
            self._drop_snapshot()
            self._client_id, self._step, self._abort_error = 0, _Step.STARTED, b""

    def enforce_limits(self, now_ms: int) -> None:
        """Abort a backup that is abandoned or costs too much disk space."""
        if now_ms - self._last_request_ms > _HOLD_MS:
            self._release_checkpoints()

        if self._chunks is None:
            return
        if now_ms - self._last_request_ms > _IDLE_TIMEOUT_MS:
            self._abort("nobody read it for a minute")
        elif self._stored_bytes() > 2 * self._size_bytes + _GROWTH_BYTES:
            self._abort("the database has grown too much meanwhile")

    @property
    def _checkpointer(self) -> Checkpointer:
        store = self._dataset.store
        assert isinstance(store, JournalStore | SharedStore)
        return store.checkpointer

    def _can_pause(self, now_ms: int) -> bool:
        return (
            self._step is _Step.PREPARING
            and self._dataset.keyspace is self._keyspace
            and now_ms >= self.pause.next_ms
            and self._checkpointer.can_begin
        )

    def _open_snapshot(self, state: State | None) -> None:
        if state is None:
            self._abort("its checkpoint could not be written")
            return
        try:
            chunks = self._begin_reading(state)
            # Advance the iterator once now: that begins PostgreSQL's transaction.
            self._chunks = chain([next(chunks)], chunks)
        except Exception as failure:
            # The checkpointer calls this, and must not fail with the backup.
            self._fail(failure)

    def _drop_snapshot(self) -> None:
        if self._step is not _Step.STARTED:
            self._checkpointer.on_end = None
        self._release_checkpoints()
        self.pause.cancel()
        self._chunks = None
        self._resources.close()

    def _release_checkpoints(self) -> None:
        if self._step is not _Step.STARTED:
            self._checkpointer.held = False

    def _begin_reading(self, state: State | None = None) -> Iterator[bytes | None]:
        store, keep = self._dataset.store, self._resources.enter_context
        self._size_bytes = self._stored_bytes()
        users = rows_for_backup(store)
        if isinstance(store, SharedStore):
            return keep(closing(store.backup_chunks(state, users)))
        assert isinstance(store, JournalStore)
        return _local_chunks(store, keep(store.image.reader()), users)

    def _stored_bytes(self) -> int:
        store = self._dataset.store
        if isinstance(store, JournalStore):  # A snapshot does not keep the journal.
            return store.image.size_bytes
        return store.disk_bytes

    def _fail(self, failure: Exception) -> None:
        if isinstance(failure, Corrupt):
            log_line(str(failure), "error")
        self._abort(describe_error(failure))

    def _abort(self, reason: str) -> None:
        self.end(self._client_id)
        self._abort_error = _backup_ended(reason)


def _local_chunks(
    store: JournalStore, reader: Reader, users: UserRows
) -> Iterator[bytes | None]:
    with store.image.reporting_damage():
        yield from write_chunks(reader, users)


def _backup_ended(reason: str) -> bytes:
    text = reason.encode("utf-8", "surrogateescape")
    return b"ERR The backup was ended (" + text + b"): begin again with BACKUP START"
