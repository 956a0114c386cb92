"""The string value type."""

from __future__ import annotations

from typing import ClassVar

from felixresp.engine.changes import StringSet, StringWritten
from felixresp.engine.ledger import Ledger
from felixresp.engine.value import TEXT_BYTES, Value

_EMBSTR_BYTES_MAX = 44


class String(Value):
    """A string value.

    An in-place write costs only its own length, however long the string is: the buffer
    is copied only when the whole string is next read.
    """

    TYPE: ClassVar[bytes] = b"string"
    EVENT_CLASS: ClassVar[str] = "$"
    __slots__ = ("_data",)

    def __init__(self, ledger: Ledger, number: int, db: int, key: bytes) -> None:
        super().__init__(ledger, number, db, key)
        self._data: bytes | bytearray = b""

    def encoding(self) -> bytes:
        if self.size_bytes > _EMBSTR_BYTES_MAX:
            return b"raw"
        try:
            number = int(self.data)
        except ValueError:
            return b"embstr"
        is_int64 = -(2**63) <= number < 2**63 and b"%d" % number == self.data
        return b"int" if is_int64 else b"embstr"

    def held_bytes(self) -> int:
        size = len(self._data)
        if isinstance(self._data, bytearray):  # A bytearray allocates room to grow.
            size += size // 8
        return TEXT_BYTES + size

    def load(self, body: bytes) -> None:
        self._data = body

    def snapshot(self) -> String:
        """Return a copy for a checkpoint."""
        copy = String(self.ledger, self.number, self.db, self.key)
        copy.load(self.data)
        # A kept name is stored as due, so that the next start checks it again.
        copy.expire_ms = 1 if self.is_kept_name else self.expire_ms
        return copy

    @property
    def data(self) -> bytes:
        if isinstance(self._data, bytearray):
            self._data = bytes(self._data)
        return self._data

    @property
    def size_bytes(self) -> int:
        return len(self._data)

    def slice(self, start: int, end: int) -> bytes:
        data = self._data
        return data[start:end] if isinstance(data, bytes) else bytes(data[start:end])

    def apply(self, change: StringSet | StringWritten) -> None:
        if isinstance(change, StringSet):
            self._data = change.data
            return
        if not isinstance(self._data, bytearray):
            self._data = bytearray(self._data)
        offset, part = change.offset, change.data
        self._data.extend(bytes(max(offset - len(self._data), 0)))
        self._data[offset : offset + len(part)] = part
