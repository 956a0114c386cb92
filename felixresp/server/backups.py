"""BACKUP: the records of one moment, for a client that writes them into a file.

It asks for a checkpoint and then reads that, piece by piece, while the server goes on.
Until it is done the store keeps the pages of that moment and takes new ones: so only
one client does it at a time, and who is too slow is cut off.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from typing import TYPE_CHECKING

from felixresp.commands.error_texts import (
    BACKUP_ELSEWHERE,
    BACKUP_NOT_BEGUN,
    BACKUP_RUNNING,
    CommandError,
    backup_ended,
    save_failed,
)
from felixresp.config import MiB
from felixresp.storage.checkpoint.backup_file import write_pieces
from felixresp.storage.local.lmdb_file import CheckpointFile
from felixresp.storage.local.store import JournalStore

if TYPE_CHECKING:
    from felixresp.server.partition import Partition

_SILENT_MS = 60_000
_GROWTH_BYTES = 1024 * MiB


class Backups:
    def __init__(self, partition: Partition) -> None:
        self._partition = partition
        self._client_id = 0  # That of who makes one; 0 is nobody.
        self._pieces: Iterator[bytes] | None = None
        self._open = ExitStack()
        self._read_ms = self._size_bytes = 0
        self._why = b""  # It says why the last one was ended.

    @property
    def _image(self) -> CheckpointFile | None:
        """Where several servers share the data, its database has backups of its own."""
        store = self._partition.store
        return store.image if isinstance(store, JournalStore) else None

    def begin(self, client_id: int, now_ms: int) -> None:
        """A checkpoint follows, of which ``read`` gives the records."""
        silent = now_ms - self._read_ms > _SILENT_MS
        if self._client_id not in (0, client_id) and not silent:
            raise CommandError(BACKUP_RUNNING)
        if self._image is None:
            raise CommandError(BACKUP_ELSEWHERE)
        self.end(self._client_id)
        self._client_id, self._read_ms = client_id, now_ms

    def read(self, client_id: int, now_ms: int) -> bytes | None:
        """The next piece, none at the end; None while the checkpoint is made."""
        if self._client_id != client_id:
            raise CommandError(self._why or BACKUP_NOT_BEGUN)
        self._read_ms = now_ms
        if self._pieces is None:
            if self._partition.save_asked:
                if trouble := self._partition.store.trouble():
                    raise CommandError(save_failed(trouble))
                return None
            self._pieces = self._begin_reading()
        try:
            piece = next(self._pieces, b"")
        except Exception as failure:  # Whatever it is, it ends the backup only.
            self._give_up(str(failure) or repr(failure))
            raise CommandError(self._why) from None
        if not piece:
            self.end(client_id)
        return piece

    def end(self, client_id: int) -> None:
        """The client is gone, or done."""
        if client_id == self._client_id:
            self._client_id, self._pieces, self._why = 0, None, b""
            self._open.close()

    def look(self, now_ms: int) -> None:
        """End one that costs too much room, or that nobody goes on with."""
        if self._pieces is None:
            return
        image = self._image
        assert image is not None
        if now_ms - self._read_ms > _SILENT_MS:
            self._give_up("nobody read it for a minute")
        elif image.size_bytes > 2 * self._size_bytes + _GROWTH_BYTES:
            self._give_up("the database has grown too much meanwhile")

    def _begin_reading(self) -> Iterator[bytes]:
        image = self._image
        assert image is not None
        self._size_bytes = image.size_bytes
        return write_pieces(self._open.enter_context(image.reader()))

    def _give_up(self, why: str) -> None:
        self.end(self._client_id)
        self._why = backup_ended(why)
