"""BACKUP: stream a snapshot to a client, which writes it to a file.

The client requests a checkpoint and then reads it in chunks while the server keeps
running. Until then the store must keep the snapshot's pages or rows, and grows, so
only one backup runs at a time, and a slow one is aborted.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING

from felixresp.commands.error_texts import CommandError, save_failed
from felixresp.config import MiB
from felixresp.log import log_line
from felixresp.storage.base import Corrupt, NoAnswer
from felixresp.storage.checkpoint.backup_file import write_chunks
from felixresp.storage.checkpoint.image import Reader
from felixresp.storage.local.store import JournalStore
from felixresp.storage.shared import SharedStore
from felixresp.system.out_of_memory import describe_error

if TYPE_CHECKING:
    from felixresp.server.dataset import Dataset

_IDLE_TIMEOUT_MS = 60_000
_GROWTH_BYTES = 1024 * MiB

_BACKUP_RUNNING = b"ERR Another client makes a backup: wait until it is done"
_BACKUP_NOT_BEGUN = b"ERR There is no backup to read: begin with BACKUP START"
_PRUNING = b"TRYAGAIN The shard is still dropping the keys that a split has moved"


class Backups:
    def __init__(self, dataset: Dataset) -> None:
        self._dataset = dataset
        self._client_id = 0  # The client that is making a backup; 0 for none.
        self._pieces: Iterator[bytes | None] | None = None
        self._keyspace: object = None  # The one whose checkpoint was requested.
        self._resources = ExitStack()
        self._read_ms = self._size_bytes = 0
        self._abort_error = b""  # Why the last backup was aborted.

    def begin(self, client_id: int, now_ms: int) -> None:
        """Start a backup. The caller then starts the checkpoint that ``read``
        returns."""
        abandoned = now_ms - self._read_ms > _IDLE_TIMEOUT_MS
        if self._client_id not in (0, client_id) and not abandoned:
            raise CommandError(_BACKUP_RUNNING)
        if not self._dataset.pruned:  # A restore would refuse the file.
            raise CommandError(_PRUNING)
        self.end(self._client_id)
        self._client_id, self._read_ms = client_id, now_ms
        self._keyspace = self._dataset.keyspace

    def read(self, client_id: int, now_ms: int) -> bytes | None:
        """The next chunk: empty at the end, None while it is not there yet."""
        if self._client_id != client_id:
            raise CommandError(self._abort_error or _BACKUP_NOT_BEGUN)
        self._read_ms = now_ms
        if self._pieces is None:
            if self._dataset.keyspace is not self._keyspace:  # That drops the request.
                self._abort("the server has loaded its data again")
                raise CommandError(self._abort_error)
            if self._dataset.save_requested:
                if error := self._dataset.store.write_error():
                    raise CommandError(save_failed(error))
                return None
            try:
                self._pieces = self._begin_reading()
            except NoAnswer:  # The next checkpoint has begun already.
                return None
        try:
            piece = next(self._pieces, b"")
        except Exception as failure:  # Any failure ends only the backup.
            if isinstance(failure, Corrupt):
                log_line(str(failure), "error")
            self._abort(describe_error(failure))
            raise CommandError(self._abort_error) from None
        if piece == b"":
            self.end(client_id)
        return piece

    def end(self, client_id: int) -> None:
        """End the client's backup, if it has one."""
        if client_id == self._client_id:
            self._client_id, self._pieces, self._abort_error = 0, None, b""
            self._resources.close()

    def enforce_limits(self, now_ms: int) -> None:
        """Abort a backup that is abandoned or costs too much disk space."""
        if self._pieces is None:
            return
        if now_ms - self._read_ms > _IDLE_TIMEOUT_MS:
            self._abort("nobody read it for a minute")
        elif self._stored_bytes() > 2 * self._size_bytes + _GROWTH_BYTES:
            self._abort("the database has grown too much meanwhile")

    def _begin_reading(self) -> Iterator[bytes | None]:
        store, keep = self._dataset.store, self._resources.enter_context
        self._size_bytes = self._stored_bytes()
        if isinstance(store, SharedStore):
            return keep(closing(store.backup_chunks()))
        assert isinstance(store, JournalStore)
        return _local_chunks(store, keep(store.image.reader()))

    def _stored_bytes(self) -> int:
        store = self._dataset.store
        if isinstance(store, JournalStore):  # A snapshot does not keep the journal.
            return store.image.size_bytes
        return store.disk_bytes

    def _abort(self, reason: str) -> None:
        self.end(self._client_id)
        self._abort_error = _backup_ended(reason)


def _local_chunks(store: JournalStore, reader: Reader) -> Iterator[bytes | None]:
    with store.image.reporting_damage():
        yield from write_chunks(reader)


def _backup_ended(reason: str) -> bytes:
    text = reason.encode("utf-8", "surrogateescape")
    return b"ERR The backup was ended (" + text + b"): begin again with BACKUP START"
