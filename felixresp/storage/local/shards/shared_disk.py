"""Shards on one disk tell each other how much of its free space they reserve.

Otherwise each would count all of it as its own. The figures are in one small file. They
are hints, so nothing is synced, and one that cannot be read or written counts as 0.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from struct import Struct
from typing import Final, NamedTuple

from felixresp.storage.formats.records import CHECK_BYTES, checksum_ok, seal
from felixresp.system.private_files import open_private

_NAME: Final = "disk-reserves"
_FIELDS: Final = Struct("<QQ")  # The device, and the bytes reserved on it.
_ROW_BYTES: Final = _FIELDS.size + CHECK_BYTES


class SharedDisk(NamedTuple):
    """One shard's view. ``directory`` has the folders of all ``shards``."""

    directory: Path
    shard: int
    shards: int

    def reserve(self, folder: Path, size_bytes: int) -> int:
        """Reserve space on the folder's disk; return what the others reserve there."""
        try:
            device = folder.stat().st_dev
            rows = self._exchange(seal(b"", _FIELDS.pack(device, size_bytes)))
        except OSError:
            return 0
        reserves = [_FIELDS.unpack_from(row) for row in rows if _is_valid(row)]
        return sum(size for other, size in reserves if other == device)

    def _exchange(self, own: bytes) -> list[bytes]:
        """Write this shard's row, and return the other rows."""
        file = open_private(self.directory / _NAME, os.O_RDWR | os.O_CREAT)
        try:
            with suppress(OSError):
                os.pwrite(file, own, self.shard * _ROW_BYTES)
            data = os.pread(file, self.shards * _ROW_BYTES, 0)
        finally:
            os.close(file)
        return [
            data[shard * _ROW_BYTES : (shard + 1) * _ROW_BYTES]
            for shard in range(self.shards)
            if shard != self.shard
        ]


def _is_valid(row: bytes) -> bool:
    return len(row) == _ROW_BYTES and checksum_ok(b"", row)
